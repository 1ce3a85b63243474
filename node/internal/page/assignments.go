package page

import (
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node/internal/kinds"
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
	link := detailURL("assignments", service)
	return Text(fmt.Sprintf("keys: %d", len(all))).linkTo(link).withLines(lines, maxPreviewInstances, link)
}

// readAssignments has a row for each key that the instances of a service share. The problem key-failing comes first,
// since a key is not listed between two attempts.
func readAssignments(ctx context.Context, c *recipes.Client, service string, v *view) (Section, error) {
	s := Section{ID: "assignments", Title: "Shared work of " + service, Heads: []string{"Key", "Instance", "Fence", "Requested"}}
	if failing := v.markFailing(Cell{}, service, math.MaxInt); failing.Bad {
		s.Rows = [][]Cell{{Text("failing keys"), failing, {}, {}}}
	}
	all, err := c.Service(service).Assignments(ctx)
	return addRows(s, v.hide.Assignments(service, all), func(a recipes.Assignment) []Cell {
		return []Cell{Text(a.Key), Text(a.Instance, a.Owner), Fixed(fmt.Sprint(a.Fence)), Moment(a.Since, v.At)}
	}), err
}

// addFailingKeys shows the problem key-failing in the list of services.
func (n Node) addFailingKeys(sections []Section) {
	for _, s := range sections {
		if s.ID != kinds.Services.Plural {
			continue
		}
		for _, row := range s.Rows {
			row[len(row)-1] = n.markFailing(row[len(row)-1], row[0].Main[0], maxPreviewInstances)
		}
	}
}

// markFailing adds a line to c for each instance of the service whose keys keep failing, on any machine, up to maxLines.
func (n Node) markFailing(c Cell, service string, maxLines int) Cell {
	var texts []string
	for _, p := range n.allProblems() {
		if p.Code == "key-failing" && p.Subject == service {
			what := strings.TrimPrefix(p.What, fmt.Sprintf("service %q ", service))
			texts = append(texts, what+": "+p.Why)
		}
	}
	c.Bad = c.Bad || len(texts) > 0
	return c.withLines(texts, maxLines, detailURL("assignments", service))
}
