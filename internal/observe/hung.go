package observe

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode"

	"github.com/quorate/quorate/internal/problem"
)

const (
	// healthRow is the kind of row that carries a process's hung callbacks and alerts.
	hangRow = "hung"
	// A process repeats that row while it has any. A killed process cannot clear them, so the row expires.
	hangRepeat = 5 * time.Second
	hangKept   = 3 * hangRepeat

	MostHangs     = 32  // in one list
	mostProcesses = 64  // whose hangs a node keeps
	longestName   = 300 // bytes
)

// A Hang stands for the callbacks of one recipe in one process that have outlived their contexts.
type Hang struct {
	Kind  string        `json:"kind"` // of the recipe: "queue"
	Name  string        `json:"name"`
	Owner string        `json:"owner"` // the process
	Count int           `json:"count"`
	Age   time.Duration `json:"age_ns"` // since the context of the oldest ended; an age needs no common clock
}

// Tidy returns the hang with texts that are bounded and safe to print.
func (h Hang) Tidy() Hang {
	for _, text := range []*string{&h.Kind, &h.Name, &h.Owner} {
		*text = printable(*text, longestName)
	}
	h.Count, h.Age = max(h.Count, 1), max(h.Age, 0)
	return h
}

// printable truncates text to maxBytes, and replaces control characters.
func printable(text string, most int) string {
	return strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return unicode.ReplacementChar
		}
		return r
	}, strings.ToValidUTF8(text[:min(len(text), most)], ""))
}

// Watch observes a callback that is about to get ctx. It hangs if it still runs more than ttl after ctx has
// ended. The caller must call returned after the callback. While ctx lasts, no timer and no goroutine runs.
func (o *Observer) Watch(ctx context.Context, of Hang, ttl time.Duration) (returned func()) {
	c := &callback{o: o, of: of, ttl: ttl}
	stop := context.AfterFunc(ctx, c.outlive)
	return func() {
		if !stop() {
			c.end()
		}
	}
}

type callback struct {
	o   *Observer
	of  Hang
	ttl time.Duration

	mu         sync.Mutex // held while the timer's function runs, so nothing is reported after finish
	since      time.Time  // when its context ended; set once, before a Meter knows it
	timer      *time.Timer
	told, over bool
}

func (c *callback) outlive() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.over {
		c.since, c.timer = time.Now(), time.AfterFunc(c.ttl, c.hang)
	}
}

func (c *callback) hang() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.over {
		return
	}
	m := c.o.Meter
	m.noteHang(c, true)
	if m != nil && m.Moved != nil {
		c.timer.Reset(hangRepeat)
	}
	if !c.told {
		c.told = true
		c.o.Warn(Event{Type: "callback_hung", Name: c.of.Name, Text: fmt.Sprintf("a callback of this %s is still running %v after its context was cancelled", c.of.Kind, c.ttl)})
	}
}

func (c *callback) end() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.over = true
	if c.timer != nil {
		c.timer.Stop()
	}
	if c.told {
		c.o.Meter.noteHang(c, false)
	}
}

// troubles is the part of a Meter that knows which callbacks hang, and which alerts are set.
type troubles struct {
	mu     sync.Mutex
	own    map[*callback]bool
	alerts map[*Alert][]problem.Problem
	untold bool                // the next Take has a row
	id     string              // names that row, since two clients may have one owner
	others map[string]heardRow // by the name of the row
}

type heardRow struct {
	list   []Hang
	alerts []problem.Problem
	at     time.Time
}

func (m *Meter) noteHang(c *callback, hangs bool) {
	if m == nil {
		return
	}
	m.note(func(t *troubles) {
		delete(t.own, c)
		if hangs {
			t.own[c] = true
		}
	})
}

// updateHealth applies change, and marks the row for sending.
func (m *Meter) note(change func(*troubles)) {
	t := &m.troubles
	t.mu.Lock()
	if t.own == nil {
		t.id = rand.Text()
		t.own = map[*callback]bool{}
		t.alerts = map[*Alert][]problem.Problem{}
	}
	change(t)
	t.untold = true
	t.mu.Unlock()
	m.move()
}

// Hangs returns what hangs now, in this process and in those that report to it. The oldest comes first.
func (m *Meter) Hangs() []Hang {
	if m == nil {
		return nil
	}
	m.troubles.mu.Lock()
	defer m.troubles.mu.Unlock()
	return m.troubles.listLocked()
}

func (h *troubles) listLocked() []Hang {
	h.forgetLocked()
	if len(h.own)+len(h.others) == 0 {
		return nil
	}
	sums := map[Hang]Hang{}
	add := func(one Hang, older time.Duration) {
		one = one.Tidy()
		key := Hang{Kind: one.Kind, Name: one.Name, Owner: one.Owner}
		one.Count, one.Age = one.Count+sums[key].Count, max(one.Age+older, sums[key].Age)
		sums[key] = one
	}
	for c := range h.own {
		add(c.of, time.Since(c.since))
	}
	for _, heard := range h.others {
		for _, one := range heard.list {
			add(one, time.Since(heard.at))
		}
	}
	all := slices.SortedFunc(maps.Values(sums), func(a, b Hang) int {
		return cmp.Or(cmp.Compare(b.Age, a.Age), cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Name, b.Name), cmp.Compare(a.Owner, b.Owner))
	})
	return all[:min(len(all), MostHangs)]
}

func (h *troubles) forgetLocked() {
	maps.DeleteFunc(h.others, func(_ string, heard heardRow) bool { return time.Since(heard.at) > hangKept })
}

// take returns the row for the node, if one is due. The row has the whole list, so a lost one does no harm.
func (h *troubles) take() []Row {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.untold {
		return nil
	}
	h.untold = false
	return []Row{{What: hangRow, Name: h.id, Hung: new(append([]Hang{}, h.listLocked()...)), Alerts: new(h.alertsLocked())}}
}

// add stores the row of another process.
func (h *troubles) add(r Row) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.forgetLocked()
	delete(h.others, r.Name)
	heard := heardRow{at: time.Now()}
	if r.Hung != nil {
		for _, one := range (*r.Hung)[:min(len(*r.Hung), MostHangs)] {
			heard.list = append(heard.list, one.Tidy())
		}
	}
	if r.Alerts != nil {
		heard.alerts = accepted(*r.Alerts)
	}
	if len(heard.list)+len(heard.alerts) == 0 || len(h.others) >= mostProcesses {
		return
	}
	if h.others == nil {
		h.others = map[string]heardRow{}
	}
	h.others[r.Name] = heard
}
