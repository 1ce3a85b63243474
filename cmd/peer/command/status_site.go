package command

import (
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/quorate/quorate/node"
)

// siteProblems prints the problems of all machines. Only those of this node begin with "problem", as scripts
// expect.
func siteProblems(w io.Writer, s node.Status) {
	for _, site := range s.SiteProblems() {
		p, where := site.Problem, plain(site.Where())
		if !site.Here {
			fmt.Fprintf(w, "\non %s: problem %s: %s\n  why: %s\n  do:  on %[1]s: %[5]s\n", where, plain(p.Code), plain(p.What), plain(p.Why), plain(p.Do))
			continue
		}
		fmt.Fprintf(w, "\nproblem %s: %s\n  why: %s\n  do:  %s\n", p.Code, p.What, p.Why, p.Do)
		if len(site.Others) > 0 {
			fmt.Fprintf(w, "  also on %s\n", where)
		}
	}
	var unknown []string
	missing := s.Health().Missing
	for _, m := range s.Others {
		if m.More > 0 {
			fmt.Fprintf(w, "\non %s: %d more; see them there: peer status\n", plain(m.Name), m.More)
		}
		if !m.Known && !slices.ContainsFunc(missing, func(x node.MemberStatus) bool { return x.ID == m.ID }) {
			unknown = append(unknown, m.Name)
		}
	}
	if unknown != nil {
		fmt.Fprintf(w, "\nnot known: how it is on %s (an older version, or no answer)\n", fewNames(unknown))
	}
}

// fewNames names machines in a few words.
func fewNames(names []string) string { return plain(node.SiteProblem{Others: names}.Where()) }

// showHung prints the callbacks of a recipe that hang on any machine. The keys of the recipe do not show
// them, since their items and locks were taken away. The empty name stands for all of that kind.
func (c *call) showHung(ctx context.Context, w io.Writer, kind, name string) {
	s, err := c.remote().Status(ctx)
	if err != nil {
		c.note("warning: it is not known whether callbacks hang: %v", err)
	}
	hungTable(w, s.Hung, kind, name, time.Now())
}

// hungTable lists such callbacks below what show prints.
func hungTable(w io.Writer, all []node.HungCallback, kind, name string, now time.Time) {
	all = slices.DeleteFunc(slices.Clone(all), func(h node.HungCallback) bool { return h.Kind != kind || name != "" && h.Name != name })
	if len(all) == 0 {
		return
	}
	t := newTable(w)
	fmt.Fprintln(t, "\nHUNG CALLBACKS\tOF\tMACHINE\tPROCESS\tFOR")
	for _, h := range all {
		fmt.Fprintf(t, "%d\t%s\t%s\t%s\t%s\n", h.Count, plain(h.Name), plain(h.Machine), plain(h.Owner), age(h.Since, now))
	}
	t.Flush()
	fmt.Fprintln(w, "\nthey ignore their contexts, and no other work is done in their place: restart these processes")
}
