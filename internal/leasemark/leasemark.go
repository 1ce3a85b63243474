// Package leasemark has the format of a mark: a key that lets the raft leader expire a lease sooner than etcd would.
// etcd counts whole seconds, and adds an election timeout at each leader change.
//
// A mark is attached to the lease that it names, and its value is a TTL in milliseconds. By it the owner
// promises two things. It relies on the lease only for that long after it has sent a renewal. And once
// that time has passed, it accepts no later renewal. Clients that trust a keep-alive alone promise
// neither, so their leases must never get a mark.
//
// A fixed mark, whose value ends in " fixed", is for a lease that is never renewed. Its TTL counts from the put of the
// mark, and does not restart at a leader change.
//
// A restore or a take-over takes a key that ends in its lease for a lock, and waits for that lease. The key of a data
// mark ends in ".data" instead.
//
// A leader that does not know marks, or cannot read one, expires the lease later.
package leasemark

import (
	"math"
	"regexp"
	"strconv"
	"strings"
	"time"
)

const (
	Root   = "/quorate/v1/sys/ttl/" // + <lease-hex>
	MinTTL = 500 * time.Millisecond

	fixedSuffix = " fixed"
	dataSuffix  = ".data"
)

// A Mark gives a lease its TTL.
type Mark struct {
	Lease int64
	TTL   time.Duration
	Fixed bool
	Data  bool
}

// Key returns the key of the mark.
func (m Mark) Key() string {
	key := Root + strconv.FormatInt(m.Lease, 16)
	if m.Data {
		return key + dataSuffix
	}
	return key
}

// Value returns the value of the mark. It rounds the TTL up.
func (m Mark) Value() string {
	ms := strconv.FormatInt((m.TTL + time.Millisecond - 1).Milliseconds(), 10)
	if m.Fixed {
		return ms + fixedSuffix
	}
	return ms
}

// Parse reads a key that is attached to that lease. It accepts only what Key and Value return.
func Parse(key, value []byte, lease int64) (Mark, bool) {
	number, isFixed := strings.CutSuffix(string(value), fixedSuffix)
	ms, err := strconv.ParseInt(number, 10, 64)
	if err != nil || lease == 0 || ms < MinTTL.Milliseconds() || ms >= math.MaxInt64/int64(time.Millisecond) {
		return Mark{}, false
	}
	m := Mark{Lease: lease, TTL: time.Duration(ms) * time.Millisecond, Fixed: isFixed}
	m.Data = strings.HasSuffix(string(key), dataSuffix)
	return m, string(key) == m.Key() && string(value) == m.Value()
}

// DataKey matches the recipes' leased keys that belong to no session: remembered IDs, outcomes, and the mark of a key with a
// TTL. It expects a key without the prefix of an application or a namespace. recipes/DESIGN.md lists the keys.
var DataKey = regexp.MustCompile(`^/quorate/v1/((queue|cond|topic)/[^/]+/(id|removed|outcome)|ttl)/`)
