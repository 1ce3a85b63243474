package judge

import (
	"slices"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
)

// Cause records a fault of a plan for as long as it is in effect. Item is one of the causes below, Error is the fault's
// name, and Name is its victim. Items are the nodes whose calls may fail. Live: the victim may be the raft leader.
// For a wrong clock, N is its offset in nanoseconds.
const Cause = "cause"

// The values of Item in a [Cause].
const (
	Down          = "down" // a process is dead or paused
	Cut           = "cut"  // packets are dropped
	BadLink       = "bad link"
	SlowDisk      = "slow disk"
	BrokenDisk    = "broken disk"
	DiskLow       = "disk low" // 80 MiB are free, with which locks and deletes must still work
	DiskFull      = "disk full"
	DatabaseFull  = "database full"
	QuotaFull     = "quota full"
	Corruption    = "damage"
	NoDescriptors = "no descriptors"
	WrongClock    = "wrong clock"
	Client        = "client" // a program misbehaves, which must not affect others
	Operator      = "person"
)

// A cause is a [Cause] operation with the time at which the cluster recovered from it.
type cause struct {
	history.Op
	recoveredAt int64
}

type causes []cause

// causesOf returns the causes in h. The first is always the first boot, during which machines are missing.
func causesOf(h []history.Op) causes {
	all := causes{{history.Op{Item: Operator, Error: "first boot", Return: 1}, never}}
	for _, o := range h {
		switch o.Kind {
		case Cause:
			all = append(all, cause{o, never})
		case Recovered:
			for i, c := range all {
				if c.recoveredAt == never && c.End() <= o.Call {
					all[i].recoveredAt = o.Call
					if c.is(QuotaFull) { // deleted data counts for up to a minute, as the problem says
						all[i].recoveredAt = max(o.Call, c.End()+int64(time.Minute))
					}
				}
			}
		}
	}
	return all
}

// active returns the causes that may have had an effect between from and to. An effect lasts until grace after recovery.
func (all causes) active(from, to int64, grace time.Duration) causes {
	return slices.DeleteFunc(slices.Clone(all), func(c cause) bool { return c.Call > to || c.recoveredAt+int64(grace) < from })
}

// harmful returns the causes that can make a call fail.
func (all causes) harmful() causes {
	return slices.DeleteFunc(slices.Clone(all), func(c cause) bool { return c.is(WrongClock, Client) })
}

func (all causes) has(kinds ...string) bool {
	return slices.ContainsFunc(all, func(c cause) bool { return c.is(kinds...) })
}

func (c cause) is(kinds ...string) bool { return slices.Contains(kinds, c.Item) }

// A streak is a sequence of consecutive probes, of one name and process, that all succeeded or all failed.
type streak struct{ first, last history.Op }

func streaksOf(h []history.Op) (all []streak) {
	open := map[[2]string]int{}
	for _, o := range h {
		if o.Kind != Probe {
			continue
		}
		if i, ok := open[[2]string{o.Process, o.Name}]; ok && all[i].last.Result == o.Result {
			all[i].last = o
			continue
		}
		open[[2]string{o.Process, o.Name}], all = len(all), append(all, streak{o, o})
	}
	return all
}

func (s streak) failed() bool { return s.last.Result != history.OK }

// covers reports whether the streak continued through the sample, and had by then lasted minDuration after since.
func (s streak) covers(sample history.Op, since int64, minDuration time.Duration) bool {
	return s.last.Process == sample.Process && max(s.first.Call, since)+int64(minDuration) <= sample.Call && sample.Return <= s.last.Return
}
