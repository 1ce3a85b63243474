package judge

import (
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
)

// The kinds by which the incidents in a report are judged.
const (
	Reported = "reported" // the journals of all machines were read, after all faults
	Incident = "incident" // one of them: Name is its machine, Items are the codes of its causes, and Error their texts
	Forgot   = "forgot"   // the journal of the machine Name may have lost its events from Call to Return
)

// ToReport is how long a fault must last to be owed an incident. The promise is a minute. The judge asks for more,
// so that it has something to judge in the short plans of random seeds.
const ToReport = ToAdmit + 5*time.Second

var (
	// ending are the faults that end their victim's process for all their time.
	ending = []string{"kill", "guarded kill", "stop", "power cut", "power cut of all"}

	// unsteady faults come and go, so nodes may see them at times, and from either side.
	unsteady = []string{"flap", "delay", "lose packets", "reset connections", "narrow link", "slow disk", "all disks slow"}

	missed = []string{"voter-", "learner-", "served-missing", "seed-silent", "gossip-", "rpc-blocked"}

	// telling has the beginnings of the codes that are a true cause of a fault.
	telling = map[string][]string{
		Down:         slices.Concat([]string{"crashed", "stopped"}, missed, apart),
		Cut:          slices.Concat(missed, apart),
		BadLink:      slices.Concat(missed, apart, slow),
		SlowDisk:     slices.Concat(slow, apart),
		DiskLow:      {"space-low"},
		DiskFull:     {"space-low"},
		DatabaseFull: {"quota-exceeded"},
		NoFiles:      {"no-descriptors"},
	}
)

// Incidents compares the incidents in a report with the faults that the plan had.
//
// It demands:
//   - Each long fault appears, with a true cause. Only a fault that no node has noticed need not.
//   - If it is steady and the only fault at its time, it appears once, on its victim, and on no machine that it cannot harm.
//   - No incident is without a fault, and none tells of a crash on a machine whose process never ended.
//
// It judges nothing if a clock was wrong, since the times of incidents are then wrong too.
func Incidents(h []history.Op) Verdict {
	v, all := &Verdict{Counts: map[string]int{}}, causesOf(h)
	if !slices.ContainsFunc(h, func(o history.Op) bool { return o.Kind == Reported }) || all.has(WrongClock) {
		return *v
	}
	var told []history.Op
	for _, in := range h {
		if in.Kind != Incident || !slices.ContainsFunc(in.Items, func(code string) bool { return !Tolerated(code) }) {
			continue
		}
		told = append(told, in)
		ended := func(o history.Op) bool {
			return o.Kind == Fault && o.Item == "kill" && nodeOf(o.Name) == in.Name && o.Call <= in.Return
		}
		flipped := slices.ContainsFunc(all, func(c cause) bool { return c.Error == Flip && c.Call < in.Return }) // that may show at any later time
		if (!flipped && len(all.felt(in.Call, in.Return, ToForget).harmful()) == 0) || (slices.Contains(in.Items, "crashed") && !slices.ContainsFunc(h, ended)) {
			v.broken("an incident has a fault of the plan", "%v", in)
		}
	}
	for _, c := range all {
		// Amid damage or the work of people a node may not run, or have no journal yet.
		if c.Return-c.Call < int64(ToReport) || all.felt(c.Call, c.Return, 0).has(Damage, Person, BrokenDisk) {
			continue
		}
		forgot := map[string]bool{}
		for _, o := range h {
			if o.Kind == Forgot && o.Call < c.calm && o.Return > c.Call {
				forgot[o.Name] = true
			}
		}
		if forgot[c.Name] {
			continue
		}
		h := choose(h, func(o history.Op) bool { return !forgot[nodeOf(o.Process)] })
		alone := !slices.ContainsFunc(all.harmful(), func(o cause) bool { return o.ID != c.ID && o.Call < c.Return && o.End() > c.Call })
		plain := alone && !slices.Contains(unsteady, c.Error)
		// Another fault may hold up a stop for most of its time. And a status shows what is too short for an event.
		if (slices.Contains(ending, c.Error) && (alone || c.Error != "stop")) || (noticed(h, c) && (plain || logged(h, c))) {
			v.Counts["long faults that a report must tell"]++
			v.tells(told, c, all, plain)
		}
	}
	return *v
}

func (c cause) toldBy(codes []string) bool {
	return slices.ContainsFunc(codes, func(code string) bool {
		return slices.ContainsFunc(telling[c.Item], func(begin string) bool { return strings.HasPrefix(code, begin) })
	})
}

// noticed reports whether one process has shown a true cause at nearly each look of the fault's last 15 s.
func noticed(h []history.Op, c cause) bool {
	looks := map[string]int{}
	for _, o := range h {
		if o.Kind == Said && o.Call > c.Return-int64(15*time.Second) && o.Call < c.Return && c.toldBy(o.Items) {
			looks[o.Process]++
			if looks[o.Process] >= 14 {
				return true
			}
		}
	}
	return false
}

// logged reports whether a node has had an event with a true cause, well after the fault began.
func logged(h []history.Op, c cause) bool {
	return slices.ContainsFunc(h, func(o history.Op) bool {
		return o.Kind == Told && o.Call > c.Call+int64(ToNotice) && o.Call < c.Return && c.toldBy([]string{o.Name})
	})
}

// tells judges one long fault. plain says that it is steady, and the only one at its time.
func (v *Verdict) tells(told []history.Op, c cause, all causes, plain bool) {
	// A crash that nobody has seen is dated from the last sign of life, until the next start.
	during := slices.DeleteFunc(slices.Clone(told), func(in history.Op) bool { return in.Call > c.Return || in.Return < c.Call+int64(ToNotice) })
	fitting := slices.DeleteFunc(slices.Clone(during), func(in history.Op) bool { return !c.toldBy(in.Items) })
	if len(fitting) == 0 {
		v.broken("a long fault is in the report, with a true cause", "%v, beside %v", c.Op, during)
		return
	}
	if !plain {
		return
	}
	v.Counts["long faults that a report must tell once"]++
	own := slices.DeleteFunc(fitting, func(in history.Op) bool { return in.Name != c.Name })
	// If the others fail with it, and it cannot write down its own fault, nobody knows whose fault it is.
	unclear := len(c.Items) > 1 && !slices.Contains(ending, c.Error) && !c.is(DiskLow, DiskFull)
	if len(own) > 1 || (len(own) == 0 && !unclear) {
		v.broken("a long fault is one incident of its machine", "%v, beside %v", c.Op, during)
	}
	for _, in := range during {
		harms := func(o cause) bool { return slices.Contains(o.Items, in.Name) }
		lasted := min(in.Return, c.Return) - max(in.Call, c.Call) // an election is an incident of all, but a short one
		if !harms(c) && !slices.ContainsFunc(all.felt(in.Call, in.Return, ToForget), harms) && lasted > int64(ToNotice) {
			v.broken("a fault is no incident of a machine that works", "%v, beside %v", in, c.Op)
		}
	}
}
