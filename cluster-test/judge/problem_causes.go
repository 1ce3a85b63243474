package judge

import (
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
)

// A location specifies which machine must have the fault that causes a problem.
type location int

const (
	anywhere        location = iota
	onReporter               // the machine that reports the problem
	affectsReporter          // a machine whose fault affects the reporting machine
	namedInText              // a machine that the text names, or the reporting machine, which may itself be cut off
)

// unreachableCauses can make a machine or its member unreachable.
var unreachableCauses = []string{Down, Cut, BadLink, SlowDisk, BrokenDisk, DiskLow, DiskFull, DatabaseFull, Corruption, NoDescriptors, Operator}

// problemCauses maps substrings of problem codes to the causes that justify the problem. The first matching row applies.
var problemCauses = []struct {
	codes, causes []string
	location      location
}{
	{[]string{"data-damaged", "state-damaged", "data-lost", "data-other", "data-unknown", "data-gone", "disk-old", "disk-copied", "data-differs", "healing"},
		[]string{Corruption, BrokenDisk}, onReporter},
	{[]string{"damaged", "corrupt", "id-twice", "history-"}, []string{Corruption, BrokenDisk}, anywhere},
	{[]string{"leader-space-low"}, []string{DiskLow, DiskFull}, anywhere},
	{[]string{"space-low", "disk-full", "copy-no-room"}, []string{DiskLow, DiskFull}, onReporter},
	{[]string{"data-unchecked"}, []string{SlowDisk, Corruption, BrokenDisk}, onReporter},
	{[]string{"quota-exceeded", "app-space", "copy-too-big"}, []string{DatabaseFull}, anywhere},
	{[]string{"app-quota"}, []string{QuotaFull}, anywhere},
	{[]string{"starved"}, []string{Down}, onReporter}, // repeated pauses
	{[]string{"no-descriptors", "too-many-files"}, []string{NoDescriptors}, onReporter},
	{[]string{"overloaded"}, []string{SlowDisk, BadLink, DiskLow, DiskFull, DatabaseFull}, anywhere}, // the last three come with large writes
	{[]string{"member-slow"}, []string{SlowDisk, BadLink}, affectsReporter},
	{[]string{"clock-wrong", "cert-expired", "snapshot-old"}, []string{WrongClock}, onReporter},
	{[]string{"seed-dates"}, []string{WrongClock}, anywhere},
	{[]string{"snapshot-failed", "-write", "-dir", "socket", "port", "unreadable", "disk-", "member-start", "member-dead"},
		[]string{DiskLow, DiskFull, BrokenDisk, NoDescriptors, Corruption}, onReporter},
	{missingPeerCodes, unreachableCauses, namedInText},
	{slices.Concat(noQuorumCodes, []string{"files-", "callback-hung", "snapshot-copy", "problems-unread", "ttl-lengthened", "zookeeper-",
		"removal-waits", "copy-silent", "settling"}), unreachableCauses, anywhere},
	{[]string{"applies", "copying"}, unreachableCauses, anywhere}, // a proxy node applies to replace an unreachable learner
	// All other problems are about forming a cluster, or changing its members.
	{[]string{""}, []string{Operator, Corruption, BrokenDisk, DatabaseFull}, anywhere},
}

// ValueCorrupt is the problem of a value that a disk has changed. No other kind of corruption may cause it.
const ValueCorrupt = "value-corrupt"

var machineName = regexp.MustCompile(`\bn\d+\b`)

// checkProblemCause checks that the plan has a cause for the problem with that code, on the right machine.
func (t statusChecker) checkProblemCause(o history.Op, code string) {
	if Tolerated(code) || (code == "member-slow" && t.mayLag(o)) {
		return
	}
	if code == ValueCorrupt && !slices.ContainsFunc(t.causes, func(c cause) bool { return c.Error == Flip && c.Call < o.Call }) {
		t.v.addViolation("no value is called corrupt without a flipped bit", "%v", o)
		return
	}
	active := t.causes.active(o.Call, o.Return, MaxClearDelay)
	restored := slices.ContainsFunc(active, func(c cause) bool { return strings.HasPrefix(c.Error, "restore") })
	for _, c := range t.causes {
		// A flipped bit stays until it is read.
		stillFlipped := (c.Error == Flip && slices.Contains(corruptionCodes, code)) || (code == "snapshot-failed" && c.failsSnapshot(o))
		fullAgain := c.is(DatabaseFull) && restored // the snapshot may be of a full database
		stillFull := code == "quota-exceeded" && c.is(DatabaseFull) && t.outageKeptFull(c, o)
		if c.Call < o.Call && (stillFlipped || fullAgain || stillFull) {
			active = append(active, c)
		}
	}
	reportsCorruption := o.Kind == ProblemReported && strings.Contains(o.Error, "is corrupt")
	for _, b := range problemCauses {
		if !slices.ContainsFunc(b.codes, func(part string) bool { return strings.Contains(code, part) }) {
			continue
		}
		switch {
		case !active.has(b.causes...), reportsCorruption && !active.has(Corruption, BrokenDisk):
			t.v.addViolation("a problem names a cause that the plan has", "%s in %v", code, o)
		case !slices.ContainsFunc(active, func(c cause) bool { return c.is(b.causes...) && t.matchesLocation(c, b.location, o) }):
			t.v.addViolation("a problem names the machine that has its cause", "%s in %v", code, o)
		}
		return
	}
}

// outageKeptFull reports whether an outage has kept the database full until o. The members need raft to compact the
// database and to lift its alarm, so [MaxClearDelay] does not count the time of an outage that affects o's machine.
func (t statusChecker) outageKeptFull(full cause, o history.Op) bool {
	return slices.ContainsFunc(t.causes, func(outage cause) bool {
		affects := outage.is(Down, Cut) && slices.Contains(outage.Items, nodeOf(o.Process))
		between := full.recoveredAt <= outage.Call && outage.Call <= o.Call
		uptime := outage.Call - full.recoveredAt + max(0, o.Call-outage.recoveredAt)
		return affects && between && uptime <= int64(MaxClearDelay)
	})
}

// mayLag reports whether the machine's member may lag, since a fault has kept raft's messages from it until now.
func (t statusChecker) mayLag(o history.Op) bool {
	return slices.ContainsFunc(t.causes.active(o.Call, o.Return, time.Second), func(c cause) bool {
		return c.is(unreachableCauses...) && slices.Contains(c.Items, nodeOf(o.Process))
	})
}

// matchesLocation reports whether c is at location p, relative to the problem that o reports.
func (t statusChecker) matchesLocation(c cause, p location, o history.Op) bool {
	node := nodeOf(o.Process)
	switch {
	case p == anywhere, c.Name == "":
		return true
	case p == affectsReporter:
		return slices.Contains(c.Items, node)
	case p == onReporter:
		copied := c.Error == Flip && slices.ContainsFunc(t.flips, func(f flip) bool { return f.Name == node })
		return c.Name == node || copied
	}
	names := machineName.FindAllString(o.Error, -1)
	return names == nil || slices.ContainsFunc(append(names, node), func(name string) bool { return slices.Contains(c.Items, name) })
}
