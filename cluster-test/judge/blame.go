package judge

import (
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
)

// A place says which machine must have the cause of a problem.
type place int

const (
	anywhere place = iota
	here           // the machine that shows the problem
	harmed         // a machine whose fault reaches the one that shows it
	inText         // a machine that its text names; or the one that shows it, which may be the one that is cut off
)

// silencing are the causes for which a machine, or its member, may not answer.
var silencing = []string{Down, Cut, BadLink, SlowDisk, BrokenDisk, DiskLow, DiskFull, DatabaseFull, Damage, NoFiles, Person}

// blaming has the causes that a problem blames, by a part of its code. The first row that fits counts.
var blaming = []struct {
	codes, causes []string
	place         place
}{
	{[]string{"data-damaged", "state-damaged", "data-lost", "data-other", "data-unknown", "data-gone", "disk-old", "disk-copied", "data-differs", "healing"},
		[]string{Damage, BrokenDisk}, here},
	{[]string{"damaged", "corrupt", "id-twice", "history-"}, []string{Damage, BrokenDisk}, anywhere},
	{[]string{"leader-space-low"}, []string{DiskLow, DiskFull}, anywhere},
	{[]string{"space-low", "disk-full", "copy-no-room"}, []string{DiskLow, DiskFull}, here},
	{[]string{"data-unchecked"}, []string{SlowDisk, Damage, BrokenDisk}, here},
	{[]string{"quota-exceeded", "app-space", "copy-too-big"}, []string{DatabaseFull}, anywhere},
	{[]string{"app-quota"}, []string{QuotaFull}, anywhere},
	{[]string{"starved"}, []string{Down}, here}, // one pause after the other
	{[]string{"no-descriptors", "too-many-files"}, []string{NoFiles}, here},
	{[]string{"overloaded"}, []string{SlowDisk, BadLink, DiskLow, DiskFull, DatabaseFull}, anywhere}, // the last three come with large writes
	{[]string{"member-slow"}, []string{SlowDisk, BadLink}, harmed},
	{[]string{"clock-wrong", "cert-expired", "snapshot-old"}, []string{WrongClock}, here},
	{[]string{"seed-dates"}, []string{WrongClock}, anywhere},
	{[]string{"snapshot-failed", "-write", "-dir", "socket", "port", "unreadable", "disk-", "member-start", "member-dead"}, []string{DiskLow, DiskFull, BrokenDisk, NoFiles, Damage}, here},
	{missed, silencing, inText},
	{slices.Concat(apart, []string{"files-", "callback-hung", "snapshot-copy", "problems-unread", "ttl-lengthened", "zookeeper-", "removal-waits", "copy-silent", "settling"}), silencing, anywhere},
	{[]string{"applies", "copying"}, silencing, anywhere}, // a served machine asks for the place of a silent copy
	// All other problems are about forming a cluster, or changing its members.
	{[]string{""}, []string{Person, Damage, BrokenDisk, DatabaseFull}, anywhere},
}

var machineName = regexp.MustCompile(`\bn\d+\b`)

// blames checks that the problem with that code names a cause that the plan has, on the right machine.
func (t truth) blames(o history.Op, code string) {
	if Tolerated(code) || (code == "member-slow" && t.catchesUp(o)) {
		return
	}
	felt := t.causes.felt(o.Call, o.Return, ToForget)
	restored := slices.ContainsFunc(felt, func(c cause) bool { return strings.HasPrefix(c.Error, "restore") })
	for _, c := range t.causes {
		stillFlipped := c.Error == Flip && slices.Contains(firstSigns, code) // the bit stays until it is read
		fullAgain := c.is(DatabaseFull) && restored                          // the snapshot may be of a full database
		stillFull := code == "quota-exceeded" && c.is(DatabaseFull) && t.reliefWaited(c, o)
		if c.Call < o.Call && (stillFlipped || fullAgain || stillFull) {
			felt = append(felt, c)
		}
	}
	saysDamaged := o.Kind == Told && strings.Contains(o.Error, "is corrupt")
	for _, b := range blaming {
		if !slices.ContainsFunc(b.codes, func(part string) bool { return strings.Contains(code, part) }) {
			continue
		}
		switch {
		case !felt.has(b.causes...), saysDamaged && !felt.has(Damage, BrokenDisk):
			t.v.broken("a problem names a cause that the plan has", "%s in %v", code, o)
		case !slices.ContainsFunc(felt, func(c cause) bool { return c.is(b.causes...) && t.isAt(c, b.place, o) }):
			t.v.broken("a problem names the machine that has its cause", "%s in %v", code, o)
		}
		return
	}
}

// reliefWaited reports whether an outage has kept the database full until o. The members need raft to compact the
// database and to lift its alarm, so [ToForget] does not run during an outage that concerns o's machine.
func (t truth) reliefWaited(full cause, o history.Op) bool {
	return slices.ContainsFunc(t.causes, func(outage cause) bool {
		concerns := outage.is(Down, Cut) && slices.Contains(outage.Items, nodeOf(o.Process))
		between := full.calm <= outage.Call && outage.Call <= o.Call
		worked := outage.Call - full.calm + max(0, o.Call-outage.calm)
		return concerns && between && worked <= int64(ToForget)
	})
}

// catchesUp reports whether the machine's member may lag, since a fault has kept raft's messages from it until now.
func (t truth) catchesUp(o history.Op) bool {
	return slices.ContainsFunc(t.causes.felt(o.Call, o.Return, time.Second), func(c cause) bool {
		return c.is(silencing...) && slices.Contains(c.Items, nodeOf(o.Process))
	})
}

// isAt reports whether the cause is at that place of the problem that o shows.
func (t truth) isAt(c cause, p place, o history.Op) bool {
	node := nodeOf(o.Process)
	switch {
	case p == anywhere, c.Name == "":
		return true
	case p == harmed:
		return slices.Contains(c.Items, node)
	case p == here:
		copied := c.Error == Flip && slices.ContainsFunc(t.flips, func(f flip) bool { return f.Name == node })
		return c.Name == node || copied
	}
	names := machineName.FindAllString(o.Error, -1)
	return names == nil || slices.ContainsFunc(append(names, node), func(name string) bool { return slices.Contains(c.Items, name) })
}
