//go:build linux && amd64

package site

import (
	"cmp"
	"fmt"
	"hash/fnv"
	"maps"
	"slices"
	"time"

	"github.com/quorate/quorate/cluster-test/app"
	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/cluster-test/sim/kernel"
	"github.com/quorate/quorate/cluster-test/sim/plan"
)

// ofHolders are the recipes whose promises hold across a loss of data.
var ofHolders = []string{"lock", "election", "http-lock"}

// verdict ends all programs, and has the history judged.
func (s *site) verdict() plan.Result {
	r := &s.result
	for _, b := range s.all {
		b.holds++
		b.proc.Pause(true)
		r.Counts["writes that a power cut undid"] += b.Disk.Undone.Writes
		r.Counts["names that a power cut undid"] += b.Disk.Undone.Names
	}
	if s.voters() >= 3 && len(s.boxes()) == s.shape.machines { // with fewer machines no clock can outvote a wrong one
		s.rec.Note(history.Op{Kind: judge.Clock, Call: 1, N: kernel.Epoch.UnixNano()})
	}
	if s.has(backups) {
		s.readShare()
	}
	h := s.log.Until(1 << 62)
	add := func(recipe string, v judge.Verdict) {
		r.Counts["operations"] += v.Operations
		for _, b := range v.Violations {
			if !slices.ContainsFunc(r.Violations, func(o plan.Violation) bool { return o.Rule == b.Rule }) {
				r.Violations = append(r.Violations, plan.Violation{At: cmp.Or(time.Duration(b.Op.Return), time.Duration(b.Op.Call), s.Now()), Recipe: cmp.Or(b.Op.Recipe, recipe), Rule: b.Rule, Text: b.Text})
			}
		}
	}
	trusted := map[int64][]history.Op{1 << 62: h}
	for _, name := range s.recipes() {
		until := judge.Trusted(h, slices.Contains(ofHolders, name))
		if name == app.Witness.Name {
			until = 1 << 62
		}
		if trusted[until] == nil {
			trusted[until] = s.log.Until(until)
		}
		w, _ := app.Find(name)
		own := history.Of(trusted[until], name)
		add(name, w.Judge(slices.DeleteFunc(own, func(o history.Op) bool { return o.Kind == judge.Unsettled || o.Result == history.Wrong }))) // Progress has these
	}
	add("progress", judge.Progress(h))
	add("advice", judge.Advice(h))
	add("data", judge.Data(h))
	add("backups", judge.Backups(h))
	incidents := judge.Incidents(h)
	add("incidents", incidents)
	maps.Copy(r.Counts, incidents.Counts)
	slices.SortStableFunc(r.Violations, func(a, b plan.Violation) int { return cmp.Compare(a.At, b.At) })

	sum := fnv.New64a()
	for _, o := range h {
		r.Hash = r.Hash*31 + uint64(o.Call^o.Return<<1^o.Fence^o.N)
		sum.Write([]byte(o.Kind + o.Item + string(o.Result)))
	}
	r.Hash, r.Log = r.Hash^sum.Sum64(), s.Logged()
	if s.debug {
		lines := []byte(r.Log)
		for _, o := range h {
			lines = fmt.Appendf(lines, "%10.6f op   %v\n", time.Duration(o.Call).Seconds(), o)
		}
		r.Log = string(lines)
	}
	return *r
}
