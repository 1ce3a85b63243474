package observe

import (
	"net/url"
	"slices"
	"sync"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"github.com/quorate/quorate/internal/problem"
)

// What a series measures.
const (
	Items    = "item"    // the handlers of the queue of that name
	Messages = "message" // the handlers of the topic of that name
	Waits    = "wait"    // for all locks, semaphores or leaderships; the name says which
	Holds    = "hold"    // likewise

	Conflicts = "conflict" // of transactions, on the table of that name; they count as Failed
)

// A Result says what became of an item or a message.
type Result int

const (
	Done   Result = iota
	Failed        // it is redelivered
	Dead          // a dead letter, or a message that is skipped
	Later         // it is redelivered, and the attempt does not count
	numResults
)

// Bounds are the upper bounds of the histogram buckets. They are part of what processes report to their node.
var Bounds = [...]time.Duration{
	time.Millisecond, 4 * time.Millisecond, 16 * time.Millisecond, 64 * time.Millisecond, 250 * time.Millisecond,
	time.Second, 4 * time.Second, 15 * time.Second, time.Minute, 4 * time.Minute, 15 * time.Minute, time.Hour,
}

// MaxNames is how many queues have series of their own, and how many topics. The others share the empty name.
const MaxNames = 200

// A Meter holds counters and histograms. The zero value is ready to use, and a nil Meter measures nothing.
type Meter struct {
	// Moved, if set, is called at the first change after Take. It must not block.
	Moved func()

	dirty  atomic.Bool
	mu     sync.RWMutex
	series map[subject]*Series
	names  map[string]int // the number of series of each kind
	health health
}

// A Series holds the metrics of one name. A nil Series measures nothing.
type Series struct {
	m       *Meter
	results [numResults]atomic.Uint64
	buckets [len(Bounds) + 1]atomic.Uint64
	micros  atomic.Uint64
}

// A Row is a snapshot of a series.
type Row struct {
	What    string                  `json:"what"`
	Name    string                  `json:"name"`
	Results [numResults]uint64      `json:"results"`
	Buckets [len(Bounds) + 1]uint64 `json:"buckets"` // not cumulative
	Micros  uint64                  `json:"micros"`  // the sum of the durations

	Hung   *[]Hang            `json:"hung,omitempty"`   // only in a health row, which has no metrics
	Alerts *[]problem.Problem `json:"alerts,omitempty"` // likewise
}

// Label returns a name as valid UTF-8, which the labels of metrics and the names of spans must be.
func Label(name string) string {
	if !utf8.ValidString(name) {
		return url.PathEscape(name)
	}
	return name
}

// Series returns the series of that name, creating it if necessary.
func (m *Meter) Series(what, name string) *Series {
	if m == nil {
		return nil
	}
	key := subject{what, Label(name)}
	m.mu.RLock()
	s := m.series[key]
	m.mu.RUnlock()
	if s != nil {
		return s
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.series == nil {
		m.series, m.names = map[subject]*Series{}, map[string]int{}
	}
	if m.series[key] == nil && m.names[what] >= MaxNames {
		key.name = ""
	}
	if m.series[key] == nil {
		m.series[key] = &Series{m: m}
		m.names[what]++
	}
	return m.series[key]
}

// Count adds a result.
func (s *Series) Count(r Result) {
	if s != nil {
		s.results[r].Add(1)
		s.m.markDirty()
	}
}

// Time records a duration.
func (s *Series) Time(d time.Duration) {
	if s == nil {
		return
	}
	i, _ := slices.BinarySearch(Bounds[:], d)
	s.buckets[i].Add(1)
	s.micros.Add(uint64(max(d, 0).Microseconds()))
	s.m.markDirty()
}

func (m *Meter) markDirty() {
	if m.Moved != nil && !m.dirty.Load() && !m.dirty.Swap(true) {
		m.Moved()
	}
}

// Rows returns all series.
func (m *Meter) Rows() []Row { return m.rows((*atomic.Uint64).Load) }

// Take returns the series that have changed, and resets them.
func (m *Meter) Take() []Row {
	m.dirty.Store(false) // first, so that no change is left without a call of Moved
	all := m.rows(func(n *atomic.Uint64) uint64 { return n.Swap(0) })
	return slices.DeleteFunc(append(all, m.health.take()...), func(r Row) bool { return r == Row{What: r.What, Name: r.Name} })
}

func (m *Meter) rows(read func(*atomic.Uint64) uint64) (all []Row) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	for key, s := range m.series {
		r := Row{What: key.kind, Name: key.name, Micros: read(&s.micros)}
		for i := range r.Results {
			r.Results[i] = read(&s.results[i])
		}
		for i := range r.Buckets {
			r.Buckets[i] = read(&s.buckets[i])
		}
		all = append(all, r)
	}
	return all
}

// Add merges a row from another process. It ignores unknown kinds.
func (m *Meter) Add(r Row) {
	if r.What == healthRow {
		m.health.add(r)
	}
	if !slices.Contains([]string{Items, Messages, Waits, Holds, Conflicts}, r.What) {
		return
	}
	s := m.Series(r.What, r.Name)
	s.micros.Add(r.Micros)
	for i, n := range r.Results {
		s.results[i].Add(n)
	}
	for i, n := range r.Buckets {
		s.buckets[i].Add(n)
	}
}
