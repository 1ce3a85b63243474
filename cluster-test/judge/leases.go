package judge

import (
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
)

// The times of docs/recipes.md that a waiter bears beside a dead holder's TTL.
const (
	toExpire = 500 * time.Millisecond // etcd looks so often for leases from two seconds on
	toElect  = 5 * time.Second        // an election with a split vote, and the timeout that etcd adds to each lease
	toGrant  = 300 * time.Millisecond // a free lock takes some round trips
)

const (
	endsInTime = "a dead holder's lock ends in its time"
	notLost    = "no lock is lost without a fault"
)

// Outlived says that a holder with the TTL N stood still from Call on, and the next one had its lock at Return.
// Item is the recipe.
const Outlived = "outlived"

// ZooKeeper is the Item of [Outlived] for a session at that port. N is then its timeout.
const ZooKeeper = "zookeeper"

// Expiry judges the locks of holders that stood still in a site without faults.
//
// It demands:
//   - Such a lock ends within its TTL, and half a second more for a TTL from two seconds on.
//   - A session of ZooKeeper ends within its timeout, an eighth of that, and two seconds.
//   - Each lasts for the part of its TTL that is left when it is due to be renewed.
func Expiry(h []history.Op) Verdict {
	v := &Verdict{}
	for _, o := range h {
		limit := lasts(o.N)
		if o.Item == ZooKeeper {
			limit = o.N + o.N/8 + int64(2*time.Second)
		}
		switch waited := o.Return - o.Call; {
		case o.Kind != Outlived:
		case o.Result != history.OK, waited > limit+int64(toGrant):
			v.broken(endsInTime, "%v", o)
		case waited < o.N*6/10:
			v.broken(notLost, "%v", o)
		}
	}
	return *v
}

// lasts returns how long a lease with that TTL may outlast its holder under one leader.
func lasts(ttl int64) int64 {
	if ttl >= int64(2*time.Second) {
		return ttl + int64(toExpire)
	}
	return ttl
}

type holder struct {
	name  string
	fence int64
}

func holderOf(o history.Op) holder { return holder{o.Name, o.Fence} }

// leases judges when the locks end whose Acquire has their TTL. That takes the exact times of a plan.
func (v *Verdict) leases(h []history.Op) {
	all := causesOf(h)
	if len(all) == 1 {
		return
	}
	acquires := choose(h, func(o history.Op) bool { return o.Kind == Acquire && o.N > 0 })
	faults := troubles(h)
	got := map[holder]history.Op{}
	for _, o := range acquires {
		got[holderOf(o)] = o
	}
	holds := map[holder]span{} // in which each may have held
	lost := map[holder]bool{}
	for _, o := range h {
		who := holderOf(o)
		if o.Fence == 0 || !slices.Contains([]string{Acquire, Look, Lead, Release, heldBefore}, o.Kind) {
			continue
		}
		acquire, known := got[who]
		holds[who] = span{acquire.Return, max(holds[who].to, o.Return)}
		if o.Kind != Look || o.Result != history.No || lost[who] {
			continue
		}
		lost[who] = true
		since := o.Call - 2*acquire.N
		booting := since < all[0].calm
		if known && !booting && !slices.ContainsFunc(faults, func(f history.Op) bool { return mayCost(f, o, acquire.N) }) {
			v.broken(notLost, "%v, after %v", o, acquire)
		}
	}
	for _, c := range all {
		silences := slices.Contains([]string{"kill", "guarded kill", "power cut", "pause", "isolate"}, c.Error)
		if silences && len(c.Items) == 1 { // the others have a majority
			v.freed(c, all, acquires, holds, got)
		}
	}
}

// mayCost reports whether the fault may have cost the process of the look a lease with that TTL.
func mayCost(f, look history.Op, ttl int64) bool {
	node := nodeOf(look.Process)
	reaches := f.Live || nodeOf(f.Name) == node || slices.Contains(f.Items, node)
	// A served machine needs a quarter of a second to leave a failed member. The shortest leases may not outlast that.
	switchesLate := ttl < int64(time.Second) && slices.Contains(strings.Fields(f.Error), node)
	meanwhile := f.Call <= look.Call && look.Call-2*ttl <= f.End()
	return meanwhile && (reaches || switchesLate)
}

// freed demands that nobody waits for a lock which only the victim of c can have, once its lease must have ended.
func (v *Verdict) freed(c cause, all causes, acquires []history.Op, holds map[holder]span, got map[holder]history.Op) {
	end := c.End() // or when the next fault comes
	for _, next := range all.harmful() {
		if next.ID != c.ID && next.calm > c.Call {
			end = min(end, next.Call)
		}
	}
	for _, waiter := range acquires {
		free := c.Call + lasts(waiter.N)
		if c.Live {
			free += int64(toElect)
		}
		waited := span{max(free, waiter.Call), min(end, waiter.Return)} // none if its process has died
		if nodeOf(waiter.Process) == c.Name || waited.to-waited.from < int64(toGrant) {
			continue
		}
		taken := false
		for who, held := range holds {
			living := who.name == waiter.Name && nodeOf(got[who].Process) != c.Name
			taken = taken || (living && held.from < waited.from+int64(toGrant) && held.to > waited.from-int64(toGrant))
		}
		if !taken {
			v.broken(endsInTime, "%v still waited %v after %v", waiter, time.Duration(waited.to-c.Call), c.Op)
		}
	}
}
