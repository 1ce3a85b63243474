package judge

import (
	"slices"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
)

// The kinds by which the recovery from damage is judged. Call and Return enclose the beginning of the damage.
const (
	Heals      = "heals"       // the manual says that the machine Name gets over this damage by itself
	OneHistory = "one history" // machines were set back, all have booted by Return, and a voter has the longest log
	Filled     = "filled"      // the node Name has written until its disk was full, and no other program has
)

// ToReturn is how long writes may fail after all machines have booted with [OneHistory].
const ToReturn = 15 * time.Second

const returns = "a site with one history of several lengths returns without a person"

// Healing judges whether a site needs a person only where docs/disks.md says so.
//
// It demands:
//   - Without damage, and without the work of people, a site recovers by itself.
//   - A member heals by itself where the manual says so, unless more damage meets it. It does not fill its disk.
//   - A site whose logs are one history of several lengths returns by itself, and takes writes within [ToReturn].
func Healing(h []history.Op) Verdict {
	v, all := &Verdict{Counts: map[string]int{}}, causesOf(h)
	var owed history.Op // the last promise
	for _, o := range h {
		switch o.Kind {
		case Filled:
			v.broken("healing does not fill the disk", "%v", o)
		case Heals:
			v.Counts["damages that need no person"]++
			owed = o
		case OneHistory:
			v.Counts["set-backs that need no person"]++
			owed = o
			v.writesAgain(h, all, o)
		case Advised:
			if o.Live {
				v.neededPerson(h, all, o, owed)
			}
		}
	}
	return *v
}

// beside returns the causes other than the damage that the promise is about.
func (all causes) beside(promise history.Op) causes {
	return slices.DeleteFunc(slices.Clone(all), func(c cause) bool { return c.is(Damage) && promise.Call <= c.Call && c.Call <= promise.Return })
}

func (v *Verdict) writesAgain(h []history.Op, all causes, boot history.Op) {
	by := boot.Return + int64(ToReturn)
	if len(all.felt(boot.Return, by, 0).harmful().beside(boot)) > 0 {
		return
	}
	if !slices.ContainsFunc(h, func(o history.Op) bool { return o.Kind == Wrote && boot.Return < o.Return && o.Return <= by }) {
		v.broken(returns, "no write within %v of %v", ToReturn, boot)
	}
}

func (v *Verdict) neededPerson(h []history.Op, all causes, advice, owed history.Op) {
	grave := slices.DeleteFunc(slices.Clone(all), func(c cause) bool {
		lasts := c.calm > advice.Call || c.Error == Flip // a bit may show at any later time
		return !c.is(Damage, Person, BrokenDisk) || c.Call >= advice.Call || !lasts
	})
	// While nobody could vouch for a disk, the others may have gone on without writes that one machine has.
	forked := slices.Contains([]string{"history-lost", "history-lost-there", "history-differs", "history-differs-there"}, advice.Name) &&
		slices.ContainsFunc(h, func(o history.Op) bool { return o.Kind == Loss && o.Live && o.End() > owed.Call })
	switch {
	case len(grave) == 0:
		v.broken("a site without damage recovers without a person", "%v", advice)
	case len(grave.beside(owed)) > 0:
	case owed.Kind == OneHistory:
		v.broken(returns, "%v, after %v", advice, owed)
	case !forked:
		v.broken("a member heals without a person", "%v, after %v", advice, owed)
	}
}
