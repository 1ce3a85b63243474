package bootstrap

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/bootstrap/gossip"
	"github.com/quorate/quorate/bootstrap/rules"
)

// A CheckedMember is a [ChangingMember] whose log and data can be compared with those of other members. A node can heal
// only if its member is a CheckedMember. History may be called from any goroutine, and Sum runs on a separate
// goroutine. All other calls come from the Driver's goroutine.
type CheckedMember interface {
	// History describes the log, even if the member is stopped. The result has a mark for each index in at that is
	// committed and known. History returns nil if there is no readable log. It does not block.
	History(at []uint64) *rules.History

	// Damage says what is wrong with the member's files, if they have failed their checks. Look must then report
	// DataWhole without an error. Expel clears the damage.
	Damage() string

	// Revision returns the present revision of the running member's data.
	Revision() int64

	// Sum returns a checksum of the data at that revision, which is never 0, and [rules.Check.Witness].
	Sum(ctx context.Context, revision int64) (sum uint64, witness bool, err error)

	// Agreed tells the member that all members have reported the checksum that Sum last returned.
	Agreed()

	// Alarmed reports whether writes are refused because members differ.
	Alarmed() bool

	// Alarm raises that alarm and names the members in odd, which may be empty. If raise is false, it clears all such
	// alarms.
	Alarm(ctx context.Context, raise bool, odd []RaftID) error

	// Unsound is called before a plan with a Damage is saved.
	Unsound(damage string, heals bool)
}

// compareEvery is so short that damage is noticed within an hour, even if one comparison fails. It is a variable only
// for the simulation, which shortens it by linkname.
var compareEvery = 30 * time.Minute

const (
	compareAgain = 5 * time.Second // the first pause after a comparison without agreement; it doubles
	sumWait      = 5 * time.Minute
	aloneAfter   = 3 * time.Second // a second process with this node's ID is noticed within this time
	toldMost     = 16
)

// checks holds the Driver's state for healing and for data comparisons.
type checks struct {
	member CheckedMember // nil if the member is not a CheckedMember

	// Read when the node answers a request.
	own   atomic.Pointer[rules.Check]
	plan  atomic.Pointer[rules.Plan]
	marks atomic.Pointer[[]rules.Mark] // this log's marks at the indexes where another log differs

	// Owned by the Driver's goroutine.
	earlier []*Answer
	damaged time.Time // since when the plan has had a Damage
	cancel  func()    // cancels the computation of the checksum in own
	began   time.Time // when the current comparison began
	covered []string  // the result of running at that time
	pause   time.Duration
	alarmed bool // the present comparison began during an alarm
	odd     bool
	differ  *rules.Reason
}

// attest adds the facts about the node's data to an answer.
func (c *checks) attest(a *Answer) {
	if c.member == nil {
		return
	}
	if a.History = c.member.History(nil); a.History != nil && c.marks.Load() != nil {
		a.History.Marks = append(a.History.Marks, *c.marks.Load()...)
	}
	if a.Runs != 0 {
		a.Check = c.own.Load()
	}
	if p := c.plan.Load(); p != nil {
		a.Damage, a.Heals = p.Damage, p.Heals
	}
}

// observeData adds the facts about the member's log and data to the view.
func (d *Driver) observeData() {
	c, v := &d.checks, &d.view
	if c.member == nil {
		return
	}
	var theirs []rules.Mark
	var at []uint64
	own := c.member.History(nil)
	for _, n := range v.Nodes {
		if own != nil && n.Answer != nil && n.Answer.History != nil && n.Answer.History.Cluster == own.Cluster {
			theirs = append(theirs, n.Answer.History.Marks...)
		}
	}
	for _, m := range theirs {
		at = append(at, m.Index)
	}
	v.Checked, v.Log, v.Earlier, v.Odd, v.Damaged, v.Now = true, c.member.History(at), c.earlier, c.odd && d.running, c.member.Damage(), time.Now()
	v.Alone = d.plan.Damage != "" && time.Since(c.damaged) >= aloneAfter && !d.duplicateSeen()
	var differ []rules.Mark
	if v.Log != nil {
		for _, m := range v.Log.Marks {
			if len(differ) < toldMost && slices.ContainsFunc(theirs, m.Contradicts) {
				differ = append(differ, m)
			}
		}
	}
	c.marks.Store(&differ)
}

// duplicateSeen reports whether gossip has lately seen this node's ID at two addresses.
func (d *Driver) duplicateSeen() bool {
	return d.cfg.Gossip != nil && slices.ContainsFunc(d.cfg.Gossip.Conflicts(), func(c gossip.Conflict) bool {
		return c.ID == d.state.ID && time.Since(c.Seen) < conflictFor
	})
}

// noteDamage must run before the plan is saved. After a crash, the data is set aside without a plan that names the
// damage.
func (d *Driver) noteDamage(p rules.Plan) {
	if p.Damage != "" {
		d.checks.member.Unsound(p.Damage, p.Healed != nil)
	}
}

// showDamage publishes the plan's damage in this node's answers. If that is news, it makes the other nodes ask again.
func (d *Driver) showDamage(p rules.Plan) {
	if p.Kind == rules.Expel {
		p.Damage = ""
	}
	was := d.checks.plan.Swap(&p)
	if was == nil {
		was = &rules.Plan{}
	}
	if was.Damage == "" && p.Damage != "" {
		d.checks.damaged = time.Now()
	}
	if was.Damage != p.Damage || was.Heals != p.Heals {
		d.announce()
	}
}

// announce makes the other nodes ask this one at once.
func (d *Driver) announce() {
	d.news.Add(1)
	d.wake()
}

// servedWhileDamaged reports whether other members should serve this node while its own member is damaged. A copied
// disk is not served, because the programs on both machines would act as the same node.
func (d *Driver) servedWhileDamaged() bool {
	if d.plan.Kind == Join {
		return d.state.Healed.Within(time.Minute, time.Now())
	}
	_, leader := d.members()
	return d.plan.Damage != "" && d.plan.Damage != rules.DamageMissing && leader != 0 && !d.cfg.Own.Manual && d.state.Yields == nil && !d.plan.Overtaken && (d.plan.Damage != rules.DamageOld || d.view.Alone)
}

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
		return
	}
	r, leads := d.leads()
	v := d.view
	v.Nodes, v.Check = heard, c.own.Load()
	found, alarmed := rules.Compare(d.state, v, r.List), c.member.Alarmed()
	d.conclude(found, r.ID, alarmed)
	if leads {
		d.leadComparison(found, alarmed)
		return
	}
	for _, a := range c.earlier {
		if a.Member == d.state.MemberOf() && a.Runs != 0 && a.Runs == r.Leader && a.Check != nil && (v.Check == nil || v.Check.ID != a.Check.ID) {
			d.beginCheck(&rules.Check{ID: a.Check.ID, Revision: a.Check.Revision})
			return
		}
	}
}

func (d *Driver) conclude(found rules.Comparison, self RaftID, alarmed bool) {
	c := &d.checks
	if c.odd = slices.Contains(found.Odd, self); c.odd && !d.cfg.Own.Manual {
		d.wake()
	}
	if found.All {
		c.member.Agreed()
	}
	was := c.differ
	switch {
	case found.Alarm:
		c.differ = found.Differ
	case found.Agree || found.Done && !alarmed:
		c.differ = nil
	}
	if (was == nil) != (c.differ == nil) {
		d.show()
	}
}

// leadComparison runs on the leader's node. It raises or clears etcd's alarm to match the result, and starts the next
// comparison when one is due.
func (d *Driver) leadComparison(found rules.Comparison, alarmed bool) {
	c := &d.checks
	// Only a comparison that began during the alarm may lift it: the damage may be newer than an earlier one.
	if raise := found.Alarm && !alarmed; raise || found.Agree && alarmed && c.alarmed {
		ctx, cancel := context.WithTimeout(d.ctx, changeWait)
		defer cancel()
		if err := c.member.Alarm(ctx, raise, found.Odd); err != nil && d.ctx.Err() == nil {
			d.log.Warn("change the alarm for damaged data", "raise", raise, "err", err)
		}
		c.alarmed = false
		return
	}
	own, age := c.own.Load(), time.Since(c.began)
	failed := own != nil && (own.Failed || slices.ContainsFunc(c.earlier, func(a *Answer) bool { return a.Check != nil && a.Check.ID == own.ID && a.Check.Failed }))
	started := slices.ContainsFunc(c.running(), func(m string) bool { return !slices.Contains(c.covered, m) })
	switch {
	case own == nil, age >= compareEvery, alarmed && !c.alarmed, started && found.Done:
		c.pause = compareAgain
	case (failed || alarmed) && found.Done && age >= c.pause:
		c.pause = min(max(2*c.pause, compareAgain), compareEvery)
	default:
		return
	}
	d.beginCheck(&rules.Check{ID: RaftID(rand.Uint64()), Revision: c.member.Revision()})
	d.announce()
}

// running lists the other members that serve, each with the boot ID of its process.
func (c *checks) running() (members []string) {
	for _, a := range c.earlier {
		if a.Runs != 0 && a.Leader != 0 && a.Member != (Hash{}) && a.History != nil {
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
	if c.own.Store(next); next == nil {
		return
	}
	ctx, cancel := context.WithTimeout(d.ctx, sumWait)
	c.cancel, c.began, c.alarmed, c.covered = cancel, time.Now(), c.member.Alarmed(), c.running()
	d.wg.Go(func() {
		done := *next
		var err error
		if done.Sum, done.Witness, err = c.member.Sum(ctx, next.Revision); err != nil {
			d.log.Debug("compute the checksum of the data", "revision", next.Revision, "err", err)
			done.Sum, done.Failed = 0, true
		}
		if c.own.CompareAndSwap(next, &done) {
			d.announce()
		}
	})
}
