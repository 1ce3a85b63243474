package judge

import (
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
)

// The documented delays that a waiter may see in addition to a dead holder's TTL.
const (
	expiryInterval   = 500 * time.Millisecond // etcd's polling interval, for TTLs of two seconds or more
	maxElectionDelay = 5 * time.Second        // an election with a split vote, and the timeout that etcd adds to each lease
	maxGrantDelay    = 300 * time.Millisecond // a free lock takes some round trips
)

const (
	ruleExpiresOnTime  = "a dead holder's lock ends in its time"
	ruleNoSpuriousLoss = "no lock is lost without a fault"
)

// LockExpired records that a holder with the TTL N was paused at Call, and that the next holder had the lock at Return.
// Item is the recipe.
const LockExpired = "outlived"

// ZooKeeper is the Item of [LockExpired] for a session at that port. N is then its timeout.
const ZooKeeper = "zookeeper"

// Expiry checks the locks of holders that were paused in a site without faults.
//
// It requires:
//   - Such a lock expires within its TTL, plus half a second for a TTL of two seconds or more.
//   - A ZooKeeper session expires within its timeout, plus an eighth of it, plus two seconds.
//   - Neither expires before the part of its TTL that is left when a renewal is due.
func Expiry(h []history.Op) Verdict {
	v := &Verdict{}
	for _, o := range h {
		limit := maxLeaseLifetime(o.N)
		if o.Item == ZooKeeper {
			limit = o.N + o.N/8 + int64(2*time.Second)
		}
		switch waited := o.Return - o.Call; {
		case o.Kind != LockExpired:
		case o.Result != history.OK, waited > limit+int64(maxGrantDelay):
			v.addViolation(ruleExpiresOnTime, "%v", o)
		case waited < o.N*6/10:
			v.addViolation(ruleNoSpuriousLoss, "%v", o)
		}
	}
	return *v
}

// maxLeaseLifetime returns how long a lease with that TTL may outlast its holder under one leader.
func maxLeaseLifetime(ttl int64) int64 {
	if ttl >= int64(2*time.Second) {
		return ttl + int64(expiryInterval)
	}
	return ttl
}

type holder struct {
	name  string
	fence int64
}

func holderOf(o history.Op) holder { return holder{o.Name, o.Fence} }

// checkLeases checks when locks expire, if their Acquire records a TTL. It needs the exact fault times of a plan.
func (v *Verdict) checkLeases(h []history.Op) {
	all := causesOf(h)
	if len(all) == 1 {
		return
	}
	acquires := filter(h, func(o history.Op) bool { return o.Kind == Acquire && o.N > 0 })
	faults := leaseFaults(h)
	acquired := map[holder]history.Op{}
	for _, o := range acquires {
		acquired[holderOf(o)] = o
	}
	holds := map[holder]span{} // the span in which each may have held its lock
	lost := map[holder]bool{}
	for _, o := range h {
		who := holderOf(o)
		if o.Fence == 0 || !slices.Contains([]string{Acquire, HolderSample, Lead, Release, heldDuringLoss}, o.Kind) {
			continue
		}
		acquire, known := acquired[who]
		holds[who] = span{acquire.Return, max(holds[who].to, o.Return)}
		if o.Kind != HolderSample || o.Result != history.No || lost[who] {
			continue
		}
		lost[who] = true
		since := o.Call - 2*acquire.N
		booting := since < all[0].recoveredAt
		if known && !booting && !slices.ContainsFunc(faults, func(f history.Op) bool { return mayExpireLease(f, o, acquire.N) }) {
			v.addViolation(ruleNoSpuriousLoss, "%v, after %v", o, acquire)
		}
	}
	for _, c := range all {
		unreachable := slices.Contains([]string{"kill", "guarded kill", "power cut", "pause", "isolate"}, c.Error)
		if unreachable && len(c.Items) == 1 { // the others have a majority
			v.checkLockFreed(c, all, acquires, holds, acquired)
		}
	}
}

// mayExpireLease reports whether the fault may have made a lease with that TTL expire in the sampled process.
func mayExpireLease(f, sample history.Op, ttl int64) bool {
	node := nodeOf(sample.Process)
	reaches := f.Live || nodeOf(f.Name) == node || slices.Contains(f.Items, node)
	// A proxy node needs a quarter of a second to leave a failed member. The shortest leases may not outlast that.
	switchesLate := ttl < int64(time.Second) && slices.Contains(strings.Fields(f.Error), node)
	overlaps := f.Call <= sample.Call && sample.Call-2*ttl <= f.End()
	return overlaps && (reaches || switchesLate)
}

// checkLockFreed checks that nobody waits for a lock that only c's victim can hold, once its lease must have expired.
func (v *Verdict) checkLockFreed(c cause, all causes, acquires []history.Op, holds map[holder]span, acquired map[holder]history.Op) {
	end := c.End() // or when the next fault comes
	for _, next := range all.harmful() {
		if next.ID != c.ID && next.recoveredAt > c.Call {
			end = min(end, next.Call)
		}
	}
	for _, waiter := range acquires {
		free := c.Call + maxLeaseLifetime(waiter.N)
		if c.Live {
			free += int64(maxElectionDelay)
		}
		waited := span{max(free, waiter.Call), min(end, waiter.Return)} // none if its process has died
		if nodeOf(waiter.Process) == c.Name || waited.to-waited.from < int64(maxGrantDelay) {
			continue
		}
		taken := false
		for who, held := range holds {
			alive := who.name == waiter.Name && nodeOf(acquired[who].Process) != c.Name
			taken = taken || (alive && held.from < waited.from+int64(maxGrantDelay) && held.to > waited.from-int64(maxGrantDelay))
		}
		if !taken {
			v.addViolation(ruleExpiresOnTime, "%v still waited %v after %v", waiter, time.Duration(waited.to-c.Call), c.Op)
		}
	}
}
