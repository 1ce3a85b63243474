package command

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/quorate/quorate/kinds"
	"github.com/quorate/quorate/recipes"
)

// serviceNoun defines how services are shown.
var serviceNoun = noun[recipes.ServiceInfo]{
	name:  "service",
	about: "services that have registered instances",
	heads: []string{"NAME", "INSTANCES", "SERVING"},
	cells: func(s recipes.ServiceInfo, _ time.Time) []string {
		return []string{plain(s.Name), strconv.Itoa(len(s.Instances)), strconv.Itoa(s.Serving())}
	},
	text: serviceText,
	list: kinds.Services.List,
	get:  kinds.Services.Get,
	watch: func(ctx context.Context, c *recipes.Client, name string) iter.Seq2[recipes.ServiceInfo, error] {
		return func(yield func(recipes.ServiceInfo, error) bool) {
			revision, known := int64(-1), 0
			for list, fresh := range c.Service(name).Watch(ctx) {
				if fresh.Revision == revision && len(list) == known {
					continue // the data is the same; only whether it is stale has changed
				}
				revision, known = fresh.Revision, len(list)
				if !yield(recipes.ServiceInfo{Name: name, Instances: list}, nil) {
					return
				}
			}
			if err := ctx.Err(); err != nil {
				yield(recipes.ServiceInfo{}, err)
			}
		}
	},
}

func serviceText(s recipes.ServiceInfo, _ time.Time) string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s: %d registered, %d serving", plain(s.Name), len(s.Instances), s.Serving())
	if len(s.Instances) == 0 {
		return b.String()
	}
	b.WriteString("\n\n")
	t := newTable(&b)
	fmt.Fprintln(t, "ID\tADDRESS\tSERVING\tWEIGHT\tZONE\tMETADATA")
	for _, in := range s.Instances {
		serving := "yes"
		switch {
		case in.NotServing:
			serving = "no"
		case !in.Serves():
			serving = "-" // it has no address, so it is never picked
		}
		zone, meta := "-", "-"
		if in.Zone != "" {
			zone = plain(in.Zone)
		}
		if len(in.Metadata) > 0 {
			var pairs []string
			for _, k := range slices.Sorted(maps.Keys(in.Metadata)) {
				pairs = append(pairs, plain(k+"="+in.Metadata[k]))
			}
			meta = strings.Join(pairs, " ")
		}
		fmt.Fprintf(t, "%s\t%s\t%s\t%d\t%s\t%s\n", plain(in.ID), plain(in.Addr), serving, in.Weight, zone, meta)
	}
	t.Flush()
	reasons(&b, s.Instances)
	appliedTable(&b, s.Instances)
	return strings.TrimSuffix(b.String(), "\n")
}

// reasons writes a table to b that says why instances fail their health checks.
func reasons(b *strings.Builder, all []recipes.Instance) {
	t, some := newTable(b), false
	for _, in := range all {
		if in.Why == "" {
			continue
		}
		if !some {
			b.WriteString("\n")
			fmt.Fprintln(t, "ID\tWHY IT DOES NOT SERVE")
		}
		some = true
		fmt.Fprintf(t, "%s\t%s\n", plain(in.ID), plain(in.Why))
	}
	t.Flush()
}

// appliedTable adds the settings that the instances have applied. Instances with the same
// version and error share a line.
func appliedTable(b *strings.Builder, all []recipes.Instance) {
	type word struct{ setting, applied string }
	who := map[word][]string{}
	for _, in := range all {
		for name, a := range in.Applied {
			applied := strconv.FormatInt(a.Version, 10)
			if a.Error != "" {
				applied = fmt.Sprintf("failed at %d: %s", a.Version, plain(a.Error))
			}
			w := word{plain(name), applied}
			who[w] = append(who[w], plain(in.ID))
		}
	}
	if len(who) == 0 {
		return
	}
	b.WriteString("\n")
	t := newTable(b)
	fmt.Fprintln(t, "SETTING\tAPPLIED\tBY")
	for _, w := range slices.SortedFunc(maps.Keys(who), func(x, y word) int {
		return cmp.Or(strings.Compare(x.setting, y.setting), strings.Compare(x.applied, y.applied))
	}) {
		ids, more := who[w], ""
		if n := len(ids) - mostIDs; n > 0 {
			ids, more = ids[:mostIDs], fmt.Sprintf(" and %d more", n)
		}
		fmt.Fprintf(t, "%s\t%s\t%s%s\n", w.setting, w.applied, strings.Join(ids, " "), more)
	}
	t.Flush()
}

// mostIDs is the maximum number of instance IDs in one row of appliedTable.
const mostIDs = 10
