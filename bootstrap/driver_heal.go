package bootstrap

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/bootstrap/gossip"
	"github.com/quorate/quorate/bootstrap/rules"
)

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
	// Read when the node answers a request.
	own   atomic.Pointer[rules.Check]
	plan  atomic.Pointer[rules.Plan]
	marks atomic.Pointer[[]rules.Mark] // this log's marks at the indexes where another log differs

	proofs      proofs
	walCorrupt  atomic.Bool // see [rules.View]
	canTakeOver atomic.Bool // see [rules.PeerStatus]

	// Owned by the Driver's goroutine.
	prevStatuses []*rules.PeerStatus
	corruptSince time.Time // since when the plan has had a Corruption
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

// reportData adds the facts about the node's data to its status.
func (d *Driver) reportData(st *rules.PeerStatus) {
	c := &d.checks
	st.History = d.cfg.Member.History(nil)
	if st.History != nil && c.marks.Load() != nil {
		st.History.Marks = append(st.History.Marks, *c.marks.Load()...)
	}
	if st.History != nil {
		st.History.Found = c.proofs.marks()
	}
	st.WALCorrupt = c.walCorrupt.Load()
	st.TakesOver = new(c.canTakeOver.Load())
	if st.RunningID != 0 {
		st.Check = c.own.Load()
	}
	if p := c.plan.Load(); p != nil {
		st.Corruption, st.Heals = p.Corruption, p.Heals
		st.CatchUp = p.CatchUp
	} else if d.cfg.Member.Corruption() != "" {
		// There is no plan before the first round. A node that has taken over may ask meanwhile, and would stop in
		// favour of this log.
		st.Corruption = rules.CorruptionFiles
	}
}

// observeData adds the facts about the member's log and data to the view.
func (d *Driver) observeData() {
	c, v := &d.checks, &d.view
	var theirs []rules.Mark
	var at []uint64
	own := d.cfg.Member.History(nil)
	for _, n := range v.Nodes {
		if own != nil && n.Status != nil && n.Status.History != nil && n.Status.History.Cluster == own.Cluster {
			theirs = append(theirs, n.Status.History.Marks...)
		}
	}
	for _, m := range theirs {
		at = append(at, m.Index)
	}
	v.Checked = true
	v.Log = d.cfg.Member.History(at)
	v.Earlier = c.prevStatuses
	v.Odd = c.outvoted && d.running
	v.FileCorruption = d.cfg.Member.Corruption()
	v.Now = time.Now()
	v.Alone = d.plan.Corruption != "" && time.Since(c.corruptSince) >= cloneDetectionDelay && !d.duplicateSeen()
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
	v.WALCorrupt = d.data.WALCorrupt && !d.running
	c.walCorrupt.Store(v.WALCorrupt)
	v.TakeOver = d.dryRunTakeOver()
	d.observeProofs()
}

// duplicateSeen reports whether gossip has lately seen this node's ID at two addresses.
func (d *Driver) duplicateSeen() bool {
	return d.cfg.Gossip != nil && slices.ContainsFunc(d.cfg.Gossip.Conflicts(), func(c gossip.Conflict) bool {
		return c.ID == d.state.ID && time.Since(c.Seen) < conflictTTL
	})
}

// recordCorruption must run before the plan is saved. After a crash, the data is moved aside without a plan that names
// the damage.
func (d *Driver) recordCorruption(p rules.Plan) {
	if p.Corruption != "" {
		d.cfg.Member.RecordCorruption(p.Corruption, p.Healed != nil)
	}
}

// publishCorruption adds the plan's damage to this node's answers, and announces any change.
func (d *Driver) publishCorruption(p rules.Plan) {
	if p.Kind == rules.Expel {
		p.Corruption = ""
	}
	prev := d.checks.plan.Swap(&p)
	if prev == nil {
		prev = &rules.Plan{}
	}
	if prev.Corruption == "" && p.Corruption != "" {
		d.checks.corruptSince = time.Now()
	}
	if p.Soon && !prev.Soon {
		d.wake()
	}
	if prev.Corruption != p.Corruption || prev.Heals != p.Heals {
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
	canHeal := d.plan.Corruption != "" && d.plan.Corruption != rules.CorruptionMissing && !d.cfg.Own.Manual
	superseded := d.state.Superseded != nil || d.plan.Overtaken
	maybeCloned := d.plan.Corruption == rules.CorruptionRollback && !d.view.Alone
	return canHeal && leader != 0 && !superseded && !maybeCloned
}
