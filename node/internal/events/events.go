// Package events keeps the most recent events of a node in memory, and streams them to readers. It also writes the
// events to the node's journal, a file in the data directory.
package events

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

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/wait"
)

// An Event has the fields of node.Event, which documents them and lists the types.
type Event struct {
	ID      string    `json:"id"`
	Time    time.Time `json:"time"`
	Type    string    `json:"type"`
	Name    string    `json:"name,omitempty"`
	Text    string    `json:"text,omitempty"`
	Fence   int64     `json:"fence,omitempty"`
	Error   string    `json:"error,omitempty"`
	By      string    `json:"by,omitempty"`
	Machine string    `json:"machine,omitempty"`

	Problem *problem.Problem `json:"problem,omitempty"` // the Problem behind Text, for the status page and for reports
	About   []string         `json:"about,omitempty"`   // the other machines that the problems with that code name now
	Crash   *Crash           `json:"crash,omitempty"`   // of the event "crashed"
}

// ProblemKey pairs the events problem and problem_solved. Both quote the name of a program's own problem first.
func (e Event) ProblemKey() string {
	if parts := strings.SplitN(e.Text, `"`, 3); e.Name == problem.OfProgram && len(parts) == 3 {
		return e.Name + "/" + parts[1]
	}
	return e.Name
}

// MaxAbout limits the length of Event.About.
const MaxAbout = 8

// Options has the fields of node.EventOptions, which documents them.
type Options struct {
	After   string
	Backlog bool
}

// A Log buffers the most recent events.
type Log struct {
	boot string
	now  func() time.Time

	mu          sync.Mutex
	frequent    ring              // lock and release events; thousands a second must not push out the others
	rare        ring              // all else
	next        uint64            // the number of the next event; the first is 1
	counts      map[string]uint64 // the number of events since the start, by type
	changed     wait.Notifier     // signals new events, and that the log was closed
	rareChanged wait.Notifier     // the same for the ring rare, so that locks do not wake the journal
	closed      bool
}

// NewLog returns an empty Log with a random boot.
func NewLog() *Log {
	var b [4]byte
	rand.Read(b[:])
	return &Log{boot: hex.EncodeToString(b[:]), now: time.Now, next: 1, counts: map[string]uint64{}}
}

// Add gives e its ID and time. It never blocks on readers.
func (l *Log) Add(e Event) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return
	}
	e.ID = fmt.Sprintf("%s-%d", l.boot, l.next)
	e.Time = l.now()
	ring := l.ringOf(e)
	ring.add(l.next, e)
	if ring == &l.rare {
		l.rareChanged.Broadcast()
	}
	l.next++
	l.counts[e.Type]++
	l.changed.Broadcast()
}

// Counts returns the number of events of each type since the start.
func (l *Log) Counts() map[string]uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return maps.Clone(l.counts)
}

// Close ends all streams once they have delivered what was added before.
func (l *Log) Close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.closed = true
	l.rareChanged.Broadcast()
	l.changed.Broadcast()
}

// Stream is node.Node.Events.
func (l *Log) Stream(ctx context.Context, opts Options) iter.Seq2[Event, error] {
	return func(yield func(Event, error) bool) {
		pos, reported, known := l.position(opts.After)
		if !known && !yield(l.resetEvent(pos), nil) {
			return
		}
		for {
			batch, evicted, wake, closed := l.after(pos)
			if evicted > max(pos, reported) && !yield(l.resetEvent(pos), nil) {
				return
			}
			reported = evicted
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
				yield(Event{}, wait.Cause(ctx))
				return
			}
		}
	}
}

// position returns the number of the event with that ID, the number of the last evicted event,
// and whether all events after that ID are still known.
func (l *Log) position(id string) (pos, evicted uint64, known bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	evicted = l.lastEvicted()
	if id == "" {
		return 0, evicted, true
	}
	boot, num, _ := strings.Cut(id, "-")
	n, err := strconv.ParseUint(num, 10, 64)
	if err != nil || boot != l.boot || n >= l.next {
		return 0, evicted, false
	}
	return n, evicted, n >= evicted
}

// after returns copies of the events after pos, the number of the last dropped
// event, and a channel that closes when there are more events.
func (l *Log) after(pos uint64) (batch []numbered, evicted uint64, wake <-chan struct{}, closed bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	batch = l.frequent.after(pos, l.rare.after(pos, nil))
	slices.SortFunc(batch, func(a, b numbered) int { return cmp.Compare(a.n, b.n) })
	return batch, l.lastEvicted(), l.changed.Changed(), l.closed
}

// rareAfter is like after, but leaves out the frequent events.
func (l *Log) rareAfter(pos uint64) (batch []numbered, evicted uint64, wake <-chan struct{}, closed bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	batch = l.rare.after(pos, nil)
	slices.Reverse(batch)
	return batch, l.rare.lastEvicted, l.rareChanged.Changed(), l.closed
}

func (l *Log) lastEvicted() uint64 { return max(l.frequent.lastEvicted, l.rare.lastEvicted) }

func (l *Log) resetEvent(pos uint64) Event {
	return Event{ID: fmt.Sprintf("%s-%d", l.boot, pos), Time: l.now(), Type: "reset",
		Text: "earlier events are no longer available; read the status"}
}

// Stopped is the text of the event "stopped" if the node was closed. Other texts name a failure.
const Stopped = "the node has stopped"

// IsFailure reports whether an event of that type and text says that something went wrong.
func IsFailure(kind, text string) bool {
	if text == "closed" { // locks are expected to be lost when the node closes
		return false
	}
	switch kind {
	case "crashed", "problem", "blocked", "expelled", "healed", "journal_gap":
		return true
	case "stopped":
		return text != Stopped
	}
	return slices.ContainsFunc([]string{"_lost", "_failed", "_dead", "_stuck", "_timed_out", "_rejected", "_refused"},
		func(suffix string) bool { return strings.HasSuffix(kind, suffix) })
}
