package page

import (
	"context"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/recipes"
)

// The overview shows this many instances of a service that shares work, and this many keys of each.
const (
	maxPreviewInstances = 5
	maxPreviewKeys      = 6
)

// assignmentsCell has a line for each instance, and links to the whole table.
func assignmentsCell(service string, all []recipes.Assignment) Cell {
	if len(all) == 0 {
		return Cell{}
	}
	keys := map[string][]string{}
	for _, a := range all {
		holder := a.Instance + " (" + a.Owner + ")"
		keys[holder] = append(keys[holder], a.Key)
	}
	var lines []string
	for _, holder := range slices.Sorted(maps.Keys(keys)) {
		lines = append(lines, holder+": "+truncate(problem.JoinAbbreviated(keys[holder], maxPreviewKeys)))
	}
	c := Text(fmt.Sprintf("keys: %d", len(all))).linkTo("?assignments=" + url.QueryEscape(service))
	for _, line := range problem.Abbreviate(lines, maxPreviewInstances) {
		c.Lines = append(c.Lines, Line{Text: line})
	}
	return c
}

// readAssignmentsSection has a row for each key that the instances of a service share.
func readAssignmentsSection(ctx context.Context, c *recipes.Client, service string, now time.Time) Section {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	s := Section{ID: "assignments", Title: "Shared work of " + service, Heads: []string{"Key", "Instance", "Fence", "Requested"}}
	all, err := c.Service(service).Assignments(ctx)
	if err != nil {
		s.Trouble = err.Error()
	}
	return addRows(s, all, func(a recipes.Assignment) []Cell {
		return []Cell{Text(a.Key), Text(a.Instance, a.Owner), Fixed(fmt.Sprint(a.Fence)), Moment(a.Since, now)}
	})
}

// addFailingKeys shows the problem key-failing beside the keys of its service, since a key is not listed between two
// attempts. service is that of the section "assignments".
func (n Node) addFailingKeys(sections []Section, service string) {
	for i, s := range sections {
		switch s.ID {
		case "services":
			for _, row := range s.Rows {
				row[len(row)-1] = n.markFailing(row[len(row)-1], row[0].Main[0])
			}
		case "assignments":
			if c := n.markFailing(Cell{}, service); c.Bad {
				sections[i].Rows = slices.Insert(s.Rows, 0, []Cell{Text("failing keys"), c, {}, {}})
			}
		}
	}
}

// markFailing adds a line to c for each instance of the service whose keys keep failing, on any machine.
func (n Node) markFailing(c Cell, service string) Cell {
	all := slices.Clone(n.Problems)
	for _, e := range n.Elsewhere {
		all = append(all, e.Problem)
	}
	var texts []string
	for _, p := range all {
		what, named := strings.CutPrefix(p.What, fmt.Sprintf("service %q ", service))
		if p.Code == "key-failing" && (p.Subject == service || p.Subject == "" && named) { // version 1.5 sends no Subject
			texts = append(texts, what+": "+p.Why)
		}
	}
	for _, text := range problem.Abbreviate(texts, maxPreviewInstances) {
		c.Bad, c.Lines = true, append(c.Lines, Line{Text: text})
	}
	return c
}
