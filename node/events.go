package node

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/quorate/quorate/internal/wait"
)

// An Event is something that happened at this node.
//
// Types:
//   - of the node: started, ready, leader_changed, quorum_lost, quorum_restored, problem,
//     problem_solved, snapshot_taken, restoring, restored, cert_renewed, address_changed,
//     secret_changed, socket_reopened, files_changed, renewing, stopping, stopped
//   - of what it holds: lock_acquired, lock_released, lock_lost, the same of a semaphore and of a
//     leadership, and session_lost; check_failed and check_passed of the instances that it registered
//   - on the way into a cluster, and out of it: pledged, member_started, member, aborted, released,
//     joining, entered, expelled, removed, blocked, unblocked, served
//   - of pairing and of a take-over: invited, invitation_used, invitation_refused, paired,
//     taking_over, took_over
//   - of the cluster, at the node whose member leads raft: member_admitted, member_promoted,
//     member_removed, leader_moved, voters_changed
//   - reset, the first event for a reader whose position is no longer known. Read from Status what
//     has changed meanwhile.
//
// Later versions may add more types.
type Event struct {
	ID    string    `json:"id"` // <boot>-<n>: boot changes with each start, and n counts from 1
	Time  time.Time `json:"time"`
	Type  string    `json:"type"`
	Name  string    `json:"name,omitempty"`  // the lock's name, the problem's code, …
	Text  string    `json:"text"`            // for people
	Fence int64     `json:"fence,omitempty"` // of the lock

	problem *Problem // the Problem behind Text, for the status page
}

// EventOptions says where a stream of events starts and ends.
type EventOptions struct {
	// After is the ID of the last event already seen. If the node no longer has
	// that event or a later one, the stream starts with a reset event, followed by
	// the events that are kept. If empty, the stream starts with the events that
	// are kept: the last 1,024 events about acquiring and releasing locks and
	// semaphores, and the last 1,024 other events.
	After string
	// Backlog ends the stream after the events that have already happened. If false, the stream
	// continues until its ctx ends or the node is closed.
	Backlog bool
}

// Events streams what happens at this node, in order. It begins with the events that are kept.
// Breaking out of the loop ends the stream. A reader that is too slow misses events: it gets a
// reset event, and continues with the events that are kept. The last element has an error only if
// ctx ended; after Close the stream ends without an error.
func (n *Node) Events(ctx context.Context, opts ...EventOptions) iter.Seq2[Event, error] {
	return n.events.stream(ctx, first(opts))
}

func first[T any](opts []T) T {
	var zero T
	if len(opts) > 0 {
		return opts[0]
	}
	return zero
}

// eventLog keeps the last events. mu guards it.
type eventLog struct {
	boot string
	now  func() time.Time

	mu     sync.Mutex
	often  eventRing         // lock and release events; thousands a second must not push out the others
	rare   eventRing         // all else
	next   uint64            // the number of the next event; the first is 1
	counts map[string]uint64 // the number of events since the start, by type
	news   wait.News         // signals new events, and that the log was closed
	closed bool
}

func newEventLog() *eventLog {
	var b [4]byte
	rand.Read(b[:])
	return &eventLog{boot: hex.EncodeToString(b[:]), now: time.Now, next: 1, counts: map[string]uint64{}}
}

// add gives e its ID and time. It never blocks on readers.
func (l *eventLog) add(e Event) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return
	}
	e.ID, e.Time = fmt.Sprintf("%s-%d", l.boot, l.next), l.now()
	l.ringOf(e).add(l.next, e)
	l.next++
	l.counts[e.Type]++
	l.news.Tell()
}

// counted returns the number of events of each type since the start.
func (l *eventLog) counted() map[string]uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return maps.Clone(l.counts)
}

// close ends all streams once they have delivered what was added before.
func (l *eventLog) close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.closed = true
	l.news.Tell()
}

func (l *eventLog) stream(ctx context.Context, opts EventOptions) iter.Seq2[Event, error] {
	return func(yield func(Event, error) bool) {
		pos, told, known := l.position(opts.After)
		if !known && !yield(l.reset(pos), nil) {
			return
		}
		for {
			batch, forgotten, wake, closed := l.after(pos)
			if forgotten > max(pos, told) && !yield(l.reset(pos), nil) {
				return
			}
			told = forgotten
			for _, e := range batch {
				if !yield(e.Event, nil) {
					return
				}
				pos = e.n
			}
			if closed || opts.Backlog {
				return
			}
			select {
			case <-wake:
			case <-ctx.Done():
				yield(Event{}, context.Cause(ctx))
				return
			}
		}
	}
}

// position returns the number of the event with that ID, the number of the last forgotten event,
// and whether all events after that ID are still known.
func (l *eventLog) position(id string) (pos, forgotten uint64, known bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	forgotten = l.forgotten()
	if id == "" {
		return 0, forgotten, true
	}
	boot, num, _ := strings.Cut(id, "-")
	n, err := strconv.ParseUint(num, 10, 64)
	if err != nil || boot != l.boot || n >= l.next {
		return 0, forgotten, false
	}
	return n, forgotten, n >= forgotten
}

// after returns copies of the events after pos, the number of the last dropped
// event, and a channel that closes when there are more events.
func (l *eventLog) after(pos uint64) (batch []numbered, forgotten uint64, wake <-chan struct{}, closed bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	batch = l.often.after(pos, l.rare.after(pos, nil))
	slices.SortFunc(batch, func(a, b numbered) int { return cmp.Compare(a.n, b.n) })
	return batch, l.forgotten(), l.news.Next(), l.closed
}

func (l *eventLog) forgotten() uint64 { return max(l.often.forgotten, l.rare.forgotten) }

func (l *eventLog) reset(pos uint64) Event {
	return Event{ID: fmt.Sprintf("%s-%d", l.boot, pos), Time: l.now(), Type: "reset",
		Text: "earlier events are not known here; read the status"}
}
