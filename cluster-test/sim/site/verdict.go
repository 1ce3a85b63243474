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

// ofSite are the judges that read the history of all recipes.
var ofSite = []struct {
	name  string
	judge func([]history.Op) judge.Verdict
}{
	{"progress", judge.Progress}, {"data", judge.Data}, {"expiry", judge.Expiry}, {"healing", judge.Healing}, {"incidents", judge.Incidents}, {"backups", judge.Backups},
	{"data", judge.DormantData}, {"expiry", judge.Bystanders}, {"cron", judge.Calendar},
}

// verdict ends all programs, and has the history judged.
func (s *site) verdict() plan.Result {
	r := &s.result
	for _, b := range s.all {
		b.holds++
		b.proc.Pause(true)
		b.auditKept()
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
			// One example of a rule is enough. But a known panic must not hide another one.
			if !slices.ContainsFunc(r.Violations, func(o plan.Violation) bool { return o.Rule == b.Rule && b.Op.Kind != judge.Exit }) {
				r.Violations = append(r.Violations, plan.Violation{At: cmp.Or(time.Duration(b.Op.Return), time.Duration(b.Op.Call), s.Now()), Recipe: cmp.Or(b.Op.Recipe, recipe), Rule: b.Rule, Text: b.Text})
			}
		}
	}
	for _, name := range s.recipes() {
		w, _ := app.Find(name)
		if name == app.Witness.Name || name == app.Planned.Name { // no loss concerns them
			v := w.Judge(history.Of(h, name))
			add(name, v)
			if name == app.Planned.Name {
				maps.Copy(r.Counts, v.Counts)
			}
			continue
		}
		v, judged, worked := judge.AcrossLosses(h, name, w.Judge)
		add(name, v)
		r.Judged += judged
		r.Worked += worked
	}
	add("advice", judge.Advice(history.Of(h, "")))
	for _, j := range ofSite {
		v := j.judge(h)
		add(j.name, v)
		maps.Copy(r.Counts, v.Counts)
	}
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
