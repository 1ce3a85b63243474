package backlog

import (
	"math/bits"
	"strconv"
	"strings"

	"github.com/quorate/quorate/internal/rendezvous"
)

// An item's ID is the last part of its key, so the store has the items in the order of their
// IDs. They begin with the priority, the highest first, and with a revision that the store had
// reached before the item was put. So a reader that starts at the beginning of a queue knows that
// all unread items come later. IDs of older builds begin with a random hex number, which sorts
// before the others and has no meaning.
//
//	m0000000000a3f2-9c01b5e2d477-0000000007
//
// The letter is h, m or t: above, at, or below priority 0, with 16 digits for the priority unless that is 0. Then the
// revision in 14 hex digits, "d" if the item was put with a delay or as a dependent item, and what makes the ID unique.
const revisionDigits = 14 // after a restore, revisions continue at the Unix time times 2^20

const counterDigits = 10

// NewID returns the ID of a new item. since is a revision that the store has reached. process and
// n make the ID unique.
func NewID(priority int, since int64, delayed bool, process string, n uint64) string {
	b := make([]byte, 0, 64)
	switch {
	case priority > 0:
		b = appendHex(append(b, 'h'), ^uint64(priority), 16)
	case priority < 0:
		b = appendHex(append(b, 't'), ^uint64(priority), 16)
	default:
		b = append(b, 'm')
	}
	b = appendHex(b, uint64(min(since, 1<<(4*revisionDigits)-1)), revisionDigits)
	if delayed {
		b = append(b, 'd')
	}
	b = append(append(append(b, '-'), process...), '-')
	return string(appendHex(b, n, counterDigits))
}

// taggedBit is added to the counter of an ID whose process ends with the tag of its queue. The counters
// of earlier builds begin at 1, and stay far below it.
const taggedBit = 1 << 39

// IndependentBit is added to the counter of a delayed item that has no dependencies. Earlier builds never set it.
const IndependentBit = 1 << 38

// MayHaveDependencies reports whether only its value can tell that the item ref is not a dependent item.
func MayHaveDependencies(ref string) bool {
	o, _ := OrderOf(ref)
	return o.Delayed && ref[len(ref)-counterDigits] < 'c' // taggedBit + IndependentBit
}

func appendTag(b []byte, queue string) []byte {
	return appendHex(b, rendezvous.Weight(rendezvous.Hash(queue), 0)&0xffff, 4)
}

// NewRef is NewID for an item of the queue with that prefix. The queue's tag replaces four digits of
// the process, so n must begin at a random number, below 2^36.
func NewRef(queue string, priority int, since int64, delayed bool, process string, n uint64) string {
	var buf [12]byte
	return NewID(priority, since, delayed, string(appendTag(append(buf[:0], process[:8]...), queue)), taggedBit+n)
}

// IsForeignRef reports whether ref was surely made for another queue. It misses the IDs of earlier builds,
// and one pair of queues in 65,536.
func IsForeignRef(queue, ref string) bool {
	parts := strings.Split(ref, "-")
	return IsRef(ref) && len(parts) == 3 && parts[2][0] >= '8' && parts[1][8:] != string(appendTag(nil, queue))
}

// appendHex appends n with that many digits, or more if it needs them.
func appendHex(b []byte, n uint64, digits int) []byte {
	for d := max(digits, (bits.Len64(n)+3)/4) - 1; d >= 0; d-- {
		b = append(b, "0123456789abcdef"[n>>(4*d)&15])
	}
	return b
}

// An Order is what an ID says about the position of its item.
type Order struct {
	Priority int
	Since    int64 // the item was committed after this revision
	Delayed  bool  // it was put with a delay, or as a dependent item
}

// OrderOf reads an ID. It returns false for those of older builds.
func OrderOf(ref string) (o Order, ok bool) {
	rank, rest := "", ref
	switch {
	case strings.HasPrefix(ref, "m"):
		rest = ref[1:]
	case len(ref) > 17 && (ref[0] == 'h' || ref[0] == 't'):
		rank, rest = ref[1:17], ref[17:]
	default:
		return o, false
	}
	if rank != "" {
		n, err := strconv.ParseUint(rank, 16, 64)
		if err != nil {
			return o, false
		}
		o.Priority = int(^n)
	}
	if len(rest) <= revisionDigits {
		return o, false
	}
	since, err := strconv.ParseInt(rest[:revisionDigits], 16, 64)
	o.Since, o.Delayed = since, rest[revisionDigits] == 'd'
	return o, err == nil
}

// First returns the first n items that are not taken, in the order of delivery, if they are known. The caller has read
// all items up to the key of last. If that is not enough, First returns false, and the caller must read more.
func (b *Backlog) First(n int, last string) (items []*Item, ok bool) {
	end, ok := OrderOf(last)
	items = b.Pending()
	if !ok || len(items) < n {
		return nil, false
	}
	items = items[:n]
	for _, it := range items {
		if it.after != nil {
			return nil, false // it may wait for an item that was not read
		}
		p := it.priority
		afterEnd := p < end.Priority || (p == end.Priority && it.Rev > end.Since)
		if it.Status == Delayed || it.Status == Held || afterEnd {
			return nil, false // an item that was not read may come before it
		}
	}
	return items, true
}
