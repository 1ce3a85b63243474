package bootstrap

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/quorate/quorate/bootstrap/rules"
)

// uncheckedAfter is how many comparisons in a row must fail on a member before that is a problem.
const uncheckedAfter = 3

// compare takes part in the comparison that the leader's node has started, and acts on the result.
func (d *Driver) compare(heard []rules.Seen) {
	c := &d.checks
	if c.member == nil {
		return
	}
	if c.earlier == nil && d.state.Member { // voters need two rounds to learn that they are behind, and must not elect a leader before that
		d.wake()
	}
	c.earlier = []*Answer{}
	for _, n := range heard {
		if n.Fresh && n.Answer != nil && n.ID != d.state.ID {
			c.earlier = append(c.earlier, n.Answer)
		}
	}
	if !d.running || !d.state.Member {
		d.beginCheck(nil)
		c.differ = nil
		c.failures = 0
		return
	}
	r, leads := d.leads()
	v := d.view
	v.Nodes, v.Check = heard, c.own.Load()
	found, alarmed := rules.Compare(d.state, v, r.List), c.member.Alarmed()
	d.conclude(found, r.ID, alarmed)
	d.noteDispute(found, r)
	c.countFailure(found, v.Check)
	if leads {
		d.leadComparison(found, alarmed)
		return
	}
	for _, a := range c.earlier {
		isLeader := a.Member == d.state.MemberOf() && a.Runs != 0 && a.Runs == r.Leader
		hasNewCheck := a.Check != nil && (v.Check == nil || v.Check.ID != a.Check.ID)
		if isLeader && hasNewCheck {
			d.beginCheck(&rules.Check{ID: a.Check.ID, Revision: a.Check.Revision})
			return
		}
	}
}

func (d *Driver) conclude(found rules.Comparison, self RaftID, alarmed bool) {
	c := &d.checks
	c.odd = slices.Contains(found.Odd, self)
	if c.odd && !d.cfg.Own.Manual {
		d.wake()
	}
	if found.Confirms {
		c.member.Agreed()
	}
	was := c.differ
	switch {
	case found.Alarm:
		c.differ = found.Differ
	case found.Agree, found.Done && !alarmed:
		c.differ = nil
	}
	if (was == nil) != (c.differ == nil) {
		d.show()
	}
}

// countFailure counts the comparisons in a row that have failed on this member. found is the result for own.
func (c *checks) countFailure(found rules.Comparison, own *rules.Check) {
	switch {
	case own == nil:
	case own.Sum != 0:
		c.failures = 0
	case found.Unchecked && own.ID != c.failedIn:
		c.failures++
		c.failedIn = own.ID
	}
}

// reasons returns what the comparisons have found wrong with the data of a running member.
func (c *checks) reasons() []rules.Reason {
	switch {
	case c.differ != nil:
		return []rules.Reason{*c.differ}
	case c.failures >= uncheckedAfter:
		return []rules.Reason{{Code: "data-unchecked"}}
	}
	return nil
}

// leadComparison runs on the leader's node. It raises or clears etcd's alarm to match the result, and starts the next
// comparison when one is due.
func (d *Driver) leadComparison(found rules.Comparison, alarmed bool) {
	c := &d.checks
	// Only a comparison that began during the alarm may lift it: the damage may be newer than an earlier one.
	lift := found.Agree && alarmed && c.alarmed
	raise := found.Alarm && !alarmed
	if raise || lift {
		ctx, cancel := context.WithTimeout(d.ctx, changeWait)
		defer cancel()
		if err := c.member.Alarm(ctx, raise, found.Odd); err != nil && d.ctx.Err() == nil {
			d.log.Warn("update the CORRUPT alarm", "raise", raise, "err", err)
		}
		c.alarmed = false
		return
	}
	own, age := c.own.Load(), time.Since(c.began)
	failedThere := func(a *Answer) bool { return a.Check != nil && a.Check.ID == own.ID && a.Check.Failed }
	failed := own != nil && (own.Failed || slices.ContainsFunc(c.earlier, failedThere))
	unsettled := failed || alarmed || found.Early
	started := slices.ContainsFunc(c.running(), func(m string) bool { return !slices.Contains(c.covered, m) })
	due := own == nil || age >= compareEvery
	alarmIsNew := alarmed && !c.alarmed
	missedAMember := started && found.Done
	switch {
	case due, alarmIsNew, missedAMember:
		c.pause = compareAgain
	case unsettled && found.Done && age >= c.pause:
		c.pause = min(max(2*c.pause, compareAgain), compareEvery)
	default:
		return
	}
	d.beginCheck(&rules.Check{ID: RaftID(rand.Uint64()), Revision: c.member.Revision()})
	d.announce()
}

// servingMembers lists the other members that serve, each with the boot ID of its process.
func (c *checks) running() (members []string) {
	for _, a := range c.earlier {
		serves := a.Runs != 0 && a.Leader != 0 && a.Member != (Hash{})
		if serves && a.History != nil {
			members = append(members, fmt.Sprint(a.Boot, a.Runs))
		}
	}
	return members
}

// beginCheck makes next this member's current check, and computes its checksum. If next is nil, the current check ends.
func (d *Driver) beginCheck(next *rules.Check) {
	c := &d.checks
	if c.cancel != nil {
		c.cancel()
	}
	c.cancel, c.odd = nil, false
	c.own.Store(next)
	if next == nil {
		return
	}
	ctx, cancel := context.WithTimeout(d.ctx, sumWait)
	c.cancel, c.began, c.alarmed, c.covered = cancel, time.Now(), c.member.Alarmed(), c.running()
	level := slog.LevelDebug
	if c.failures >= uncheckedAfter-1 {
		level = slog.LevelWarn
	}
	d.wg.Go(func() {
		done, err := d.check(ctx, *next)
		if err != nil {
			d.log.Log(ctx, level, "compute the checksum of the data", "revision", next.Revision, "err", err)
			done.Sum = 0
			done.Failed = true
		}
		if c.own.CompareAndSwap(next, &done) {
			d.announce()
		}
	})
}

// check fills in this member's part in a comparison. After an error, the result has what is known without a checksum.
func (d *Driver) check(ctx context.Context, c rules.Check) (_ rules.Check, err error) {
	if d.keeping != nil {
		return d.keeping.Check(ctx, c)
	}
	c.Sum, c.Witness, err = d.checks.member.Sum(ctx, c.Revision)
	return c, err
}
