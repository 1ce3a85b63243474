package rules

import (
	"cmp"
	"slices"
	"time"
)

// A member whose data cannot be trusted stops. If the other voters alone have all committed writes, it heals: they
// remove it, it moves its data aside, and it joins again. The conditions here are those of "Healing" in docs/disks.md.
// DESIGN.md says why each is needed.

// The kinds of damage, in [Answer.Damage] and [Healing].
const (
	DamageFiles   = "files"   // its files fail their checks, or its log lacks entries that it has acknowledged
	DamageDiffers = "differs" // a majority has other data
	DamageOld     = "old"     // the others have seen later starts of this node
	DamageMissing = "missing" // its directory is gone or another one; that never heals, since a disk may not be mounted
)

// HealsEvery is the least time between two healings of one machine, since its disk may be dying.
const HealsEvery = 24 * time.Hour

// A Healing records that a node has given up its data by itself.
type Healing struct {
	At     int64  `json:"at"` // in seconds since 1970, by that node's clock
	Damage string `json:"damage"`
}

// Within reports whether the healing was less than d before now. A healing up to d in the future counts too, so a clock
// that is a little behind does not allow the next healing. One further in the future does not count, so a clock that
// was far ahead does not forbid healing for years.
func (h *Healing) Within(d time.Duration, now time.Time) bool {
	return h != nil && now.Sub(time.Unix(h.At, 0)).Abs() < d
}

// oldDisk reports whether all reasons in why, the result of blocked, say that the disk may have been restored to an
// earlier state.
func oldDisk(why []Reason) bool {
	return why != nil && !slices.ContainsFunc(why, func(r Reason) bool { return r.Code != "disk-old" && r.Code != "disk-copied" })
}

// damage returns the kind of damage, and the reason that describes it. why is the result of blocked.
func (d *decision) damage(why []Reason) (string, Reason) {
	s, v := d.s, d.v
	canHeal := v.Checked && s.Cluster() != (Hash{})
	directoryMissing := why != nil && (why[0].Code == "data-lost" || why[0].Code == "data-other")
	blockedOtherwise := why != nil
	outvotedNow := v.Odd && !v.Manual
	switch {
	case !canHeal:
	case oldDisk(why):
		return DamageOld, why[0]
	case directoryMissing:
		return DamageMissing, why[0]
	case blockedOtherwise, !s.Started:
	case s.Differs, outvotedNow:
		return DamageDiffers, Reason{Code: "data-differs"}
	case v.Damaged != "":
		return DamageFiles, Reason{Code: "data-damaged", Theirs: v.Damaged}
	}
	return "", Reason{}
}

// heal decides for a node with that damage.
func (d *decision) heal(damage string, r Reason) (Kind, []Reason) {
	if damage == DamageMissing {
		someoneAnswers := slices.ContainsFunc(d.v.Nodes, func(n Seen) bool { return n.Fresh })
		if someoneAnswers && d.majority() == nil {
			r.Cure = d.cureWithoutMajority()
		}
		return Blocked, []Reason{r}
	}
	lead, obstacle := d.mayHeal(damage)
	if obstacle != "" {
		r.Cure = d.cure(obstacle)
		return Blocked, []Reason{r}
	}
	healing := []Reason{{Code: "healing", Theirs: r.Problem().What + ": " + r.Problem().Why}}
	_, awaitsRemoval := lead.entry(d.s.ID)
	if awaitsRemoval || d.v.Runs { // the log of a running member may still grow
		d.plan.Heals = !d.v.Runs
		return Blocked, healing
	}
	d.plan.Home = d.s.Cluster()
	d.plan.Healed = &Healing{At: d.v.Now.Unix(), Damage: damage}
	return Expel, healing
}

// mayHeal returns the leader's answer, and the obstacle that keeps this node from healing, if there is one.
func (d *decision) mayHeal(damage string) (lead *Answer, obstacle string) {
	s, v := d.s, d.v
	lead = d.leader()
	others := d.majority()
	switch {
	case v.Manual:
		return lead, "healing is switched off"
	case others == nil:
		return lead, "the other voters that work are no majority"
	}
	otherVersion := func(a *Answer) bool { return !a.compares() || a.Version != Tidy(v.Version, maxVersion) }
	versionsDiffer := !lead.compares() || slices.ContainsFunc(others, otherVersion)
	otherCluster := lead.compares() && s.EtcdCluster != 0 && uint64(lead.History.Cluster) != s.EtcdCluster
	mayRunTwice := damage == DamageOld && !v.Alone
	switch {
	case versionsDiffer:
		return lead, "the machines have different versions"
	case otherCluster:
		return lead, "the other machines have the data of another cluster"
	case d.hasWritesBeyond(lead.History):
		return lead, "this machine has writes that the others lack"
	case mayRunTwice:
		return lead, "a copy of this disk may run elsewhere"
	case d.healedLately():
		return lead, "this machine has healed less than a day ago, so its disk may be dying"
	}
	return lead, ""
}

// hasWritesBeyond reports whether this member is known to have committed writes that the other log lacks.
func (d *decision) hasWritesBeyond(other *History) bool {
	own := d.v.Log
	if own == nil {
		return false
	}
	longer := own.Committed > other.End
	contradicts := own.divergesAt(other) != 0
	return longer || contradicts
}

// majority returns the answers of the other voters that work, if they alone are a quorum and follow one leader.
func (d *decision) majority() (well []*Answer) {
	lead := d.leader()
	if lead == nil {
		return nil
	}
	g := governing{decision: *d}
	voters := 0
	for _, e := range lead.List {
		if e.Learner {
			continue
		}
		voters++
		a := g.of(e.Node)
		works := a != nil && a.Runs == e.ID && a.Damage == ""
		if works && a.Leader == lead.Runs {
			well = append(well, a)
		}
	}
	if len(well) < Quorum(voters) {
		return nil
	}
	return well
}

// healedLately reports whether this node has healed recently. It also uses the records of other nodes, since this
// node's own record is lost when its disk is set back.
func (d *decision) healedLately() bool {
	recallsHealing := func(k Counter) bool {
		return k.ID == d.s.ID && k.Healed != 0 && (&Healing{At: k.Healed}).Within(HealsEvery, d.v.Now)
	}
	for i := range d.v.Nodes {
		if a := d.answer(i); a != nil && slices.ContainsFunc(a.Known, recallsHealing) {
			return true
		}
	}
	return d.s.Healed.Within(HealsEvery, d.v.Now)
}

// renew raises the state's start counter and raft ID above any value that a later state of this disk can have had. The
// node then no longer counts as an old copy, and never enters under a raft ID that it may have voted with. Each
// admission raises the start counter, and raises the raft ID by at most 2⁴⁴. The margin covers starts that only a
// silent node has seen.
func (s State) renew() State {
	const margin = 64
	lost := max(s.Doubt, s.Starts) - s.Starts + margin
	s.Starts += lost
	s.RaftID += RaftID(min(lost, 1024)) << 44
	return s
}

// removeForHealing returns the step that removes a member whose node asks to heal. Only one member heals at a time. So
// no member is removed while the list lacks a voter, or while another node gets or waits for its copy of the data. Each
// later leader can see that from the list. No write is needed, which matters because etcd's alarm would refuse it.
func (g *governing) removeForHealing() Step {
	var asks []ListEntry
	for i := range g.v.Nodes {
		a := g.fresh(i)
		stoppedToHeal := a != nil && a.Heals && a.Runs == 0
		if stoppedToHeal && cmp.Or(a.Home, a.Member) == g.home {
			e, listed := onList(g.l.List, a.ID)
			if !listed { // it was removed a moment ago
				return Step{}
			}
			asks = append(asks, e)
		}
	}
	if asks == nil {
		return Step{}
	}
	e := asks[0]
	if at := slices.IndexFunc(asks, func(x ListEntry) bool { return x.Learner }); at >= 0 { // etcd allows only one learner, and the healed node must rejoin as one
		e = asks[at]
	}
	waitsItsTurn := !e.Learner && (g.someoneCopies() || g.lacksVoter())
	if waitsItsTurn || !g.majorityWithout(e) {
		return Step{}
	}
	return Step{Kind: StepRemove, ID: e.ID, Node: e.Node, URL: e.URL, Why: "heals"}
}

// majorityWithout reports whether the voters that are up to date are a majority without the member e.
func (g *governing) majorityWithout(e ListEntry) bool {
	well := 0
	for _, o := range g.voters {
		leads := o.Node == g.s.ID
		follows := o.ID != e.ID && o.Near && g.alive(o)
		if leads || follows {
			well++
		}
	}
	return well >= Quorum(len(g.voters))
}

// someoneCopies reports whether a node gets its copy of the data, or is about to be admitted for one.
func (g *governing) someoneCopies() bool {
	awaitsAdmission := len(g.learners) == 0 && len(g.waiting) > 0
	catchesUp := func(l ListEntry) bool {
		a := g.of(l.Node)
		return !l.Near && a != nil && a.Damage == ""
	}
	return awaitsAdmission || slices.ContainsFunc(g.learners, catchesUp)
}

// lacksVoter reports whether a voter was removed and is not replaced yet. That leaves an even number of them.
func (g *governing) lacksVoter() bool { return len(g.voters)%2 == 0 && len(g.voters) < g.want }

// unreadable reports whether a node with that damage has no data to go on with.
func unreadable(damage string) bool { return damage == DamageFiles || damage == DamageMissing }
