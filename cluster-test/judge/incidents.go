package judge

import (
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
)

// The operation kinds for checking the incidents of a support report.
const (
	JournalsRead = "reported" // the journals of all machines were read, after all faults
	Incident     = "incident" // one incident: Name is its machine, Items are the codes of its causes, and Error their texts
	JournalLost  = "forgot"   // the journal of the machine Name may have lost its events from Call to Return
)

// MinIncidentDuration is how long a fault must last before it must appear as an incident. The manual promises a minute.
// The checker is stricter, so that the short plans of random seeds exercise it.
const MinIncidentDuration = MaxFalseHealthy + 5*time.Second

var (
	// terminatingFaults keep their victim's process down for their whole duration.
	terminatingFaults = []string{"kill", "guarded kill", "stop", "power cut", "power cut of all"}

	// intermittentFaults come and go, so either side may or may not detect them.
	intermittentFaults = []string{"flap", "delay", "lose packets", "reset connections", "narrow link", "slow disk", "all disks slow"}

	missingPeerCodes = []string{"voter-", "learner-", "served-missing", "seed-silent", "gossip-", "rpc-blocked"}

	// incidentCodes maps each cause to the prefixes of the problem codes that describe it correctly.
	incidentCodes = map[string][]string{
		Down:          slices.Concat([]string{"crashed", "stopped"}, missingPeerCodes, noQuorumCodes),
		Cut:           slices.Concat(missingPeerCodes, noQuorumCodes),
		BadLink:       slices.Concat(missingPeerCodes, noQuorumCodes, slowCodes),
		SlowDisk:      slices.Concat(slowCodes, noQuorumCodes),
		DiskLow:       {"space-low"},
		DiskFull:      {"space-low"},
		DatabaseFull:  {"quota-exceeded"},
		NoDescriptors: {"no-descriptors"},
	}
)

// Incidents compares the incidents in a report with the faults that the plan had.
//
// It requires:
//   - Each long fault appears, with a true cause. A fault that no node has detected is exempt.
//   - If it is steady and the only fault at its time, it appears once, on its victim, and on no machine that it cannot harm.
//   - Every incident has a fault, and none reports a crash on a machine whose process never ended.
//
// It checks nothing if a clock was wrong, since the times of incidents are then wrong too.
func Incidents(h []history.Op) Verdict {
	v, all := &Verdict{Counts: map[string]int{}}, causesOf(h)
	if !slices.ContainsFunc(h, func(o history.Op) bool { return o.Kind == JournalsRead }) || all.has(WrongClock) {
		return *v
	}
	var incidents []history.Op
	for _, in := range h {
		if in.Kind != Incident || !slices.ContainsFunc(in.Items, func(code string) bool { return !Tolerated(code) }) {
			continue
		}
		incidents = append(incidents, in)
		ended := func(o history.Op) bool {
			return o.Kind == Fault && o.Item == "kill" && nodeOf(o.Name) == in.Name && o.Call <= in.Return
		}
		flipped := slices.ContainsFunc(all, func(c cause) bool { return c.Error == Flip && c.Call < in.Return }) // that may show at any later time
		if (!flipped && len(all.active(in.Call, in.Return, MaxClearDelay).harmful()) == 0) ||
			(slices.Contains(in.Items, "crashed") && !slices.ContainsFunc(h, ended)) {
			v.addViolation("an incident has a fault of the plan", "%v", in)
		}
	}
	for _, c := range all {
		// During corruption or an operator's work a node may be down, or have no journal yet.
		if c.Return-c.Call < int64(MinIncidentDuration) || all.active(c.Call, c.Return, 0).has(Corruption, Operator, BrokenDisk) {
			continue
		}
		journalLost := map[string]bool{}
		for _, o := range h {
			if o.Kind == JournalLost && o.Call < c.recoveredAt && o.Return > c.Call {
				journalLost[o.Name] = true
			}
		}
		if journalLost[c.Name] {
			continue
		}
		h := filter(h, func(o history.Op) bool { return !journalLost[nodeOf(o.Process)] })
		alone := !slices.ContainsFunc(all.harmful(), func(o cause) bool { return o.ID != c.ID && o.Call < c.Return && o.End() > c.Call })
		simple := alone && !slices.Contains(intermittentFaults, c.Error)
		// Another fault may delay a stop for most of its duration. The status also shows problems that are too short for an event.
		if (slices.Contains(terminatingFaults, c.Error) && (alone || c.Error != "stop")) || (shownInStatus(h, c) && (simple || shownInEvents(h, c))) {
			v.Counts["long faults that a report must tell"]++
			v.checkFaultReported(incidents, c, all, simple)
		}
	}
	return *v
}

func (c cause) matchesCodes(codes []string) bool {
	return slices.ContainsFunc(codes, func(code string) bool {
		return slices.ContainsFunc(incidentCodes[c.Item], func(prefix string) bool { return strings.HasPrefix(code, prefix) })
	})
}

// shownInStatus reports whether one process showed a matching problem in nearly every sample of the fault's last 15 s.
func shownInStatus(h []history.Op, c cause) bool {
	samples := map[string]int{}
	for _, o := range h {
		if o.Kind == StatusSample && o.Call > c.Return-int64(15*time.Second) && o.Call < c.Return && c.matchesCodes(o.Items) {
			samples[o.Process]++
			if samples[o.Process] >= 14 {
				return true
			}
		}
	}
	return false
}

// shownInEvents reports whether a node emitted an event with a matching problem, well after the fault began.
func shownInEvents(h []history.Op, c cause) bool {
	return slices.ContainsFunc(h, func(o history.Op) bool {
		return o.Kind == ProblemReported && o.Call > c.Call+int64(MaxDetectionDelay) && o.Call < c.Return && c.matchesCodes([]string{o.Name})
	})
}

// checkFaultReported checks the incidents of one long fault. simple means that the fault is steady and overlaps no other.
func (v *Verdict) checkFaultReported(incidents []history.Op, c cause, all causes, simple bool) {
	// A crash that nobody has seen is dated from the last sign of life, until the next start.
	during := slices.DeleteFunc(slices.Clone(incidents), func(in history.Op) bool { return in.Call > c.Return || in.Return < c.Call+int64(MaxDetectionDelay) })
	matching := slices.DeleteFunc(slices.Clone(during), func(in history.Op) bool { return !c.matchesCodes(in.Items) })
	if len(matching) == 0 {
		v.addViolation("a long fault is in the report, with a true cause", "%v, beside %v", c.Op, during)
		return
	}
	if !simple {
		return
	}
	v.Counts["long faults that a report must tell once"]++
	own := slices.DeleteFunc(matching, func(in history.Op) bool { return in.Name != c.Name })
	// If other machines fail too, and the victim cannot record its own fault, the incident cannot be attributed.
	unclear := len(c.Items) > 1 && !slices.Contains(terminatingFaults, c.Error) && !c.is(DiskLow, DiskFull)
	if len(own) > 1 || (len(own) == 0 && !unclear) {
		v.addViolation("a long fault is one incident of its machine", "%v, beside %v", c.Op, during)
	}
	for _, in := range during {
		harms := func(o cause) bool { return slices.Contains(o.Items, in.Name) }
		lasted := min(in.Return, c.Return) - max(in.Call, c.Call) // an election is an incident of all, but a short one
		if !harms(c) && !slices.ContainsFunc(all.active(in.Call, in.Return, MaxClearDelay), harms) && lasted > int64(MaxDetectionDelay) {
			v.addViolation("a fault is no incident of a machine that works", "%v, beside %v", in, c.Op)
		}
	}
}
