package setting

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/recipes"
)

const (
	pollInterval = 500 * time.Millisecond
	spreadDelay  = 2 * time.Second // for a version or a refusal to reach the others, before f may cut this machine off
)

// try runs the trial of cur, and records the verdict. There is none after an error, if the program stops, or if cur is
// replaced first.
func (t *trial[T]) try(ctx context.Context, cur *view[T]) error {
	if t.state.Starts > 0 { // the others may have passed, and be out of reach of the former version
		t.state.Starts++
		t.record(t.state)
		t.judge(ctx, cur)
		return nil
	}
	// The last trial must be over everywhere. This one would cut off an agent that awaits its verdict, and would not miss
	// one that has yet to revert.
	next := trialState{Passed: t.state.Passed, Tried: cur.valid}
	found, err := t.pollAgents(ctx, cur, t.RevertAfter, func(c census) bool {
		next.Agents = max(next.Agents, c.agents)
		isLastTrialOver := !c.anyLags && c.agents >= t.state.Agents
		return isLastTrialOver || c.anyPassed || c.refuser != ""
	})
	if stored, _ := t.s.keys.Get(t.s.key); err != nil || !bytes.Equal(stored, cur.raw) {
		return err
	}
	if refusal := found.refusal(); refusal != nil {
		next.Why = refusal.Error()
		t.record(next)
		return nil
	}
	next.Starts, next.Why = 1, "the program or its machine kept stopping during the trial"
	if err := t.save(next); err != nil {
		return err
	}
	if wait.Sleep(ctx, spreadDelay) {
		t.judge(ctx, cur)
	}
	return nil
}

// judge applies cur, and records the verdict unless the program stops first.
func (t *trial[T]) judge(ctx context.Context, cur *view[T]) {
	t.inEffect = false
	verdict := t.call(ctx, cur.Version)
	if verdict == nil {
		verdict = t.awaitVerdict(ctx, cur)
	}
	if verdict == nil {
		t.inEffect = true
		t.record(trialState{Passed: cur.valid})
	} else if !t.isStopping(ctx) {
		t.state.Starts, t.state.Why = 0, cmp.Or(verdict.Error(), "failed")
		t.record(t.state)
		// The others must see the refusal, since the registration outlasts the revert by a TTL. The next report repeats an error.
		_ = t.report(cur, nil)
		_, _ = t.pollAgents(ctx, cur, spreadDelay, func(c census) bool { return c.refuser != "" })
	}
}

// awaitVerdict returns nil if cur passes.
func (t *trial[T]) awaitVerdict(ctx context.Context, cur *view[T]) (verdict error) {
	began := time.Now()
	_, err := t.pollAgents(ctx, cur, t.RevertAfter, func(c census) bool {
		if verdict = c.refusal(); verdict != nil {
			return true
		}
		if !c.anyPassed && c.agents < t.state.Agents {
			verdict = fmt.Errorf("only %d of %d instances are registered", c.agents, t.state.Agents)
		}
		return verdict == nil && time.Since(began) >= t.RevertAfter/2
	})
	return cmp.Or(err, verdict)
}

// A census is what a linearizable read has found out about the agents, and their reports on one version.
type census struct {
	agents    int    // including this one; each ID counts once
	anyLags   bool   // an agent has no verdict yet on the version that has last passed here
	anyPassed bool   // also in an earlier read
	refuser   string // the ID of an agent, or ""
}

// refusal ignores a refuser once the version has passed on any agent. That one will never revert, and the two
// versions may not reach each other.
func (c census) refusal() error {
	if c.refuser == "" || c.anyPassed {
		return nil
	}
	return fmt.Errorf("%s refuses it", c.refuser)
}

// pollAgents reads the agents until isDone returns true or limit is nearly over. It returns right after a read, so that
// the caller decides on a current census, or else fails.
func (t *trial[T]) pollAgents(ctx context.Context, cur *view[T], limit time.Duration, isDone func(census) bool) (census, error) {
	end, service := time.Now().Add(limit), t.s.c.Service(t.me.Instance().Service)
	ctx, cancel := context.WithDeadline(ctx, end)
	defer cancel()
	for c := (census{}); ; {
		if info, err := service.Info(ctx); err == nil {
			c = t.takeCensus(info, versionIDOf(cur.valid), c.anyPassed)
			if isDone(c) || time.Until(end) < 2*pollInterval {
				return c, nil
			}
		}
		if !wait.Sleep(ctx, pollInterval) {
			return census{}, fmt.Errorf("this machine reached no quorum within %v", limit)
		}
	}
}

func (t *trial[T]) takeCensus(info recipes.ServiceInfo, v versionID, anyPassed bool) census {
	c, own := census{agents: len(info.Instances), anyPassed: anyPassed}, t.me.Instance().ID
	if !slices.ContainsFunc(info.Instances, func(in recipes.Instance) bool { return in.ID == own }) {
		c.agents++
	}
	passed := versionIDOf(t.state.Passed).version
	for _, in := range info.All {
		switch a, reported := in.Applied[t.s.label()]; {
		case !reported || v != (versionID{a.Version, a.Write}):
			c.anyLags = c.anyLags || a.Version < passed
		case a.Refused:
			c.refuser = in.ID
		case a.Error == "":
			c.anyPassed = true
		}
	}
	return c
}
