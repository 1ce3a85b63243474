//go:build linux && amd64

package site

import (
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/cluster-test/sim/plan"
)

// An incident is one step of the plan as it happens.
type incident struct {
	*site
	plan.Step
	rand   *rand.Rand    // from N; nil for the following of advice
	victim *box          // its victim
	cause  string        // empty until it has begun
	fault  history.Op    // lasts until the site is healthy
	ahead  time.Duration // how far the victim's clock is set forward
	over   func()
}

// inflictAll plays all steps, and returns when the last is over.
func (s *site) inflictAll() {
	var all sync.WaitGroup
	defer all.Wait()
	for _, step := range s.plan.Steps {
		all.Go(func() {
			time.Sleep(step.At)
			k, _ := kindOf(step.Kind)
			if k.risky && !s.reserve() {
				return
			}
			in := &incident{site: s, Step: step, rand: rand.New(rand.NewPCG(uint64(step.N), 3)), victim: s.chooseVictim(step)}
			k.inject(in)
			if in.over != nil {
				in.over()
			}
			if k.risky && !s.hasFlip() {
				s.reserved = false
			}
		})
	}
}

// reserve waits for a while until the site is healthy, and nobody else has reserved it. So no chain of steps
// destroys all data, and people finish one procedure before the next. For damage during a recovery, see secondFault.
func (s *site) reserve() bool {
	for end := s.Now() + 20*time.Second; s.Now() < end; time.Sleep(100 * time.Millisecond) {
		risky := slices.ContainsFunc(s.unsettled, func(in *incident) bool { return in.cause == judge.Corruption || in.cause == judge.Operator })
		if !s.reserved && !risky && s.formed {
			s.reserved = true
			return true
		}
	}
	return false
}

func (s *site) chooseVictim(step plan.Step) *box {
	all := s.boxes()
	if some := slices.DeleteFunc(slices.Clone(all), func(b *box) bool { return b.role() != step.On && b.Name != step.On }); len(some) > 0 {
		all = some
	}
	return all[step.N%len(all)]
}

// Whose calls an incident may make fail, and whose leases it may end.
const (
	nobody    = iota
	itsVictim // and all, if the others are no majority without it
	ifLeader  // as itsVictim, and all if that leads
	everybody
)

// begin records that the incident has begun. It ends when its kind's function returns.
func (in *incident) begin(cause string, harms int, format string, args ...any) {
	s, b := in.site, in.victim
	s.say("FAULT %s on %s (%s) for %v"+format, append([]any{in.Kind, b.Name, b.role(), in.For}, args...)...)
	if in.rand != nil {
		s.result.Faults[in.Kind]++
	} else {
		s.result.Counts["actions that a problem named"]++
	}
	// Roles are uncertain while the site has not recovered from trouble on another machine.
	uncertain := !s.formed || slices.ContainsFunc(s.unsettled, func(o *incident) bool { return o.fault.Kind != "" && (o.victim != b || len(o.fault.Items) > 0) })
	leads := b.role() == "leader" || uncertain
	var harmed []string
	if harms == everybody || (harms != nobody && (uncertain || (b.votes() && s.voters() < 3) || (harms == ifLeader && leads))) {
		for _, o := range s.all {
			harmed = append(harmed, o.Name)
		}
	}
	if harms != nobody {
		served := ""
		for _, o := range s.others(b) {
			if o.status.ServedBy == b.Name {
				served += o.Name + " "
			}
		}
		in.fault = s.rec.Call(history.Op{Kind: judge.Fault, Item: in.Kind, Name: b.Name, Error: served, Items: harmed, Live: leads || harmed != nil, Result: history.OK})
	}
	o := s.rec.Call(history.Op{Kind: judge.Cause, Item: cause, Error: in.Kind, Name: b.Name, Items: append(harmed, b.Name), Live: leads, N: int64(in.ahead)})
	in.cause, s.healthy, s.inEffect, s.unsettled = cause, false, append(s.inEffect, in), append(s.unsettled, in)
	in.over = func() {
		s.say("over: %s on %s", in.Kind, b.Name)
		s.rec.Return(o)
		s.inEffect, s.lastChange = slices.DeleteFunc(s.inEffect, func(o *incident) bool { return o == in }), s.Now()
	}
}

func (in *incident) settled() {
	if in.fault.Kind != "" {
		in.rec.Return(in.fault)
	}
}

// awaitEnd waits for the duration that the plan gives the incident.
func (in *incident) awaitEnd() { time.Sleep(in.For) }

func (in *incident) upTo(d time.Duration) time.Duration {
	return time.Duration(in.rand.Int64N(int64(d))).Round(time.Microsecond)
}

func pick[T any](r *rand.Rand, of ...T) T { return of[r.IntN(len(of))] }
