package bootstrap

import (
	"context"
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

	// Revision returns the current revision of the running member's data.
	Revision() int64

	// Sum returns a checksum of the data at that revision, which is never 0, and [rules.Check.Witness].
	Sum(ctx context.Context, revision int64) (sum uint64, witness bool, err error)

	// Agreed tells the member that all members have reported the checksum that Sum last returned; see
	// [rules.Comparison.Confirms].
	Agreed()

	// Alarmed reports whether etcd's CORRUPT alarm is raised.
	Alarmed() bool

	// Alarm raises that alarm and names the members in odd, which may be empty. If raise is false, it clears all such
	// alarms.
	Alarm(ctx context.Context, raise bool, odd []rules.RaftID) error

	// Unsound is called before a plan with a Damage is saved.
	Unsound(damage string, heals bool)
}

// compareEvery is so short that damage is noticed within an hour, even if one comparison fails. It is a variable only
// for the simulation, which shortens it by linkname.
var compareEvery = 30 * time.Minute

const (
	minCompareBackoff   = 5 * time.Second // the first pause after a comparison without agreement; it doubles
	checksumTimeout     = 5 * time.Minute
	cloneDetectionDelay = 3 * time.Second // a second process with this node's ID is noticed within this time
	maxConflictMarks    = 16
)

// checks holds the Driver's state for healing and for data comparisons.
type checks struct {
	member CheckedMember // nil if the member is not a CheckedMember

	// Read when the node answers a request.
	own   atomic.Pointer[rules.Check]
	plan  atomic.Pointer[rules.Plan]
	marks atomic.Pointer[[]rules.Mark] // this log's marks at the indexes where another log differs

	proofs      proofs
	salvage     atomic.Bool // see [rules.View]
	canTakeOver atomic.Bool // see [rules.Answer]

	// Owned by the Driver's goroutine.
	prevAnswers  []*rules.Answer
	damagedSince time.Time // since when the plan has had a Damage
	cancel       func()    // cancels the computation of the checksum in own
	startedAt    time.Time // when the current comparison began
	covered      []string  // servingMembers at that time
	backoff      time.Duration
	alarmed      bool // the current comparison began during an alarm
	outvoted     bool
	mismatch     *rules.Reason

	failures int          // comparisons in a row that were [rules.Comparison.Unchecked]
	failedIn rules.RaftID // the last of them
}

// fillAnswer adds the facts about the node's data to an answer.
func (c *checks) fillAnswer(a *rules.Answer) {
	if c.member == nil {
		return
	}
	a.History = c.member.History(nil)
	if a.History != nil && c.marks.Load() != nil {
		a.History.Marks = append(a.History.Marks, *c.marks.Load()...)
	}
	if a.History != nil {
		a.History.Found = c.proofs.marks()
	}
	a.Salvage = c.salvage.Load()
	a.TakesOver = new(c.canTakeOver.Load())
	if a.Runs != 0 {
		a.Check = c.own.Load()
	}
	if p := c.plan.Load(); p != nil {
		a.Damage, a.Heals = p.Damage, p.Heals
		a.CatchUp = p.CatchUp
	} else if c.member.Damage() != "" {
		// There is no plan before the first round. A node that has taken over may ask meanwhile, and would stop in
		// favour of this log.
		a.Damage = rules.DamageFiles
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
	v.Checked = true
	v.Log = c.member.History(at)
	v.Earlier = c.prevAnswers
	v.Odd = c.outvoted && d.running
	v.Damaged = c.member.Damage()
	v.Now = time.Now()
	v.Alone = d.plan.Damage != "" && time.Since(c.damagedSince) >= cloneDetectionDelay && !d.duplicateSeen()
	var differ []rules.Mark
	if v.Log != nil {
		for _, m := range v.Log.Marks {
			if len(differ) < maxConflictMarks && slices.ContainsFunc(theirs, m.Contradicts) {
				differ = append(differ, m)
			}
		}
	}
	c.marks.Store(&differ)
	v.CatchUp = d.plan.CatchUp
	v.Salvage = d.data.Salvage && !d.running
	c.salvage.Store(v.Salvage)
	v.Word = d.dryRunTakeOver()
	d.observeProofs()
}

// duplicateSeen reports whether gossip has lately seen this node's ID at two addresses.
func (d *Driver) duplicateSeen() bool {
	return d.cfg.Gossip != nil && slices.ContainsFunc(d.cfg.Gossip.Conflicts(), func(c gossip.Conflict) bool {
		return c.ID == d.state.ID && time.Since(c.Seen) < conflictTTL
	})
}

// recordDamage must run before the plan is saved. After a crash, the data is moved aside without a plan that names the
// damage.
func (d *Driver) recordDamage(p rules.Plan) {
	if p.Damage != "" {
		d.checks.member.Unsound(p.Damage, p.Healed != nil)
	}
}

// publishDamage adds the plan's damage to this node's answers, and announces any change.
func (d *Driver) publishDamage(p rules.Plan) {
	if p.Kind == rules.Expel {
		p.Damage = ""
	}
	prev := d.checks.plan.Swap(&p)
	if prev == nil {
		prev = &rules.Plan{}
	}
	if prev.Damage == "" && p.Damage != "" {
		d.checks.damagedSince = time.Now()
	}
	if p.Soon && !prev.Soon {
		d.wake()
	}
	if prev.Damage != p.Damage || prev.Heals != p.Heals {
		d.announce()
	}
}

// announce makes the other nodes ask this one at once.
func (d *Driver) announce() {
	d.generation.Add(1)
	d.wake()
}

// shouldProxy reports whether this node should use other members while its own is corrupt. A cloned disk must not,
// because the programs on both machines would act as the same node.
func (d *Driver) shouldProxy() bool {
	if d.plan.Kind == rules.Join {
		return d.noSpace.Load() || d.state.Healed.Within(time.Minute, time.Now())
	}
	_, leader := d.memberList()
	canHeal := d.plan.Damage != "" && d.plan.Damage != rules.DamageMissing && !d.cfg.Own.Manual
	yielded := d.state.Yields != nil || d.plan.Overtaken
	maybeCloned := d.plan.Damage == rules.DamageOld && !d.view.Alone
	return canHeal && leader != 0 && !yielded && !maybeCloned
}
