package judge

import (
	"slices"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
)

// Cause is the kind for a fault of a plan, while it is in effect. Item is one of the causes below, Error the
// fault's own name, and Name its victim. Items are the nodes whose calls it may make fail. Live: the victim may lead raft.
// N is how many nanoseconds a wrong clock is ahead.
const Cause = "cause"

// The causes.
const (
	Down         = "down" // a process is dead or paused
	Cut          = "cut"  // packets are swallowed
	BadLink      = "bad link"
	SlowDisk     = "slow disk"
	BrokenDisk   = "broken disk"
	DiskLow      = "disk low" // with the 80 MiB that locks and deletes are promised
	DiskFull     = "disk full"
	DatabaseFull = "database full"
	QuotaFull    = "quota full"
	Damage       = "damage"
	NoFiles      = "no descriptors"
	WrongClock   = "wrong clock"
	Client       = "client" // a program does something odd, which must harm nobody
	Person       = "person"
)

// A cause is one of a history.
type cause struct {
	history.Op
	calm int64 // when the cluster was whole again after it
}

type causes []cause

// causesOf begins with the first boot, which is a time in which machines are missing.
func causesOf(h []history.Op) causes {
	all := causes{{history.Op{Item: Person, Error: "first boot", Return: 1}, never}}
	for _, o := range h {
		switch o.Kind {
		case Cause:
			all = append(all, cause{o, never})
		case Calm:
			for i, c := range all {
				if c.calm == never && c.End() <= o.Call {
					all[i].calm = o.Call
					if c.is(QuotaFull) { // deleted data counts for up to a minute, as the problem says
						all[i].calm = max(o.Call, c.End()+int64(time.Minute))
					}
				}
			}
		}
	}
	return all
}

// felt returns those that may still have been felt between two times.
func (all causes) felt(from, to int64, after time.Duration) causes {
	return slices.DeleteFunc(slices.Clone(all), func(c cause) bool { return c.Call > to || c.calm+int64(after) < from })
}

// harmful leaves out those that may make no call fail.
func (all causes) harmful() causes {
	return slices.DeleteFunc(slices.Clone(all), func(c cause) bool { return c.is(WrongClock, Client) })
}

func (all causes) has(kinds ...string) bool {
	return slices.ContainsFunc(all, func(c cause) bool { return c.is(kinds...) })
}

func (c cause) is(kinds ...string) bool { return slices.Contains(kinds, c.Item) }

// A streak is tries of one name by one process, one after the other, that all worked or all failed.
type streak struct{ first, last history.Op }

func streaks(h []history.Op) (all []streak) {
	open := map[[2]string]int{}
	for _, o := range h {
		if o.Kind != Try {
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

// covers reports whether the streak had lasted that long before the look, and went on after it.
func (s streak) covers(look history.Op, since int64, long time.Duration) bool {
	return s.last.Process == look.Process && max(s.first.Call, since)+int64(long) <= look.Call && look.Return <= s.last.Return
}
