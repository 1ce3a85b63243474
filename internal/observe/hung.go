package observe

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"
	"unicode"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/text"
)

const (
	// healthRow is the kind of row that carries a process's hung callbacks and alerts.
	healthRow = "hung"
	// A process repeats that row while it has any. A killed process cannot clear them, so the row expires.
	healthInterval = 5 * time.Second
	healthTTL      = 3 * healthInterval

	MaxHangs     = 32  // in one list
	maxProcesses = 64  // whose hangs a node keeps
	maxNameBytes = 300 // bytes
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
		*text = printable(*text, maxNameBytes)
	}
	h.Count, h.Age = max(h.Count, 1), max(h.Age, 0)
	return h
}

// printable truncates s to maxBytes, and replaces control characters.
func printable(s string, maxBytes int) string {
	return text.ReplaceUnprintable(text.Truncate(s, maxBytes), unicode.ReplacementChar)
}

// Watch observes a callback that is about to get ctx. It hangs if it still runs more than ttl after ctx has
// ended. The caller must call returned after the callback. While ctx lasts, no timer and no goroutine runs.
func (o *Observer) Watch(ctx context.Context, info Hang, ttl time.Duration) (returned func()) {
	c := &callback{o: o, info: info, ttl: ttl}
	stop := context.AfterFunc(ctx, c.onCancel)
	return func() {
		if !stop() {
			c.finish()
		}
	}
}

type callback struct {
	o    *Observer
	info Hang
	ttl  time.Duration

	mu                 sync.Mutex // held while the timer's function runs, so nothing is reported after finish
	since              time.Time  // when its context ended; set once, before a Meter knows it
	timer              *time.Timer
	reported, finished bool
}

func (c *callback) onCancel() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.finished {
		c.since, c.timer = time.Now(), time.AfterFunc(c.ttl, c.reportHang)
	}
}

func (c *callback) reportHang() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.finished {
		return
	}
	m := c.o.Meter
	m.setHung(c, true)
	if m != nil && m.Moved != nil {
		c.timer.Reset(healthInterval)
	}
	if !c.reported {
		c.reported = true
		c.o.Warn(Event{
			Type: "callback_hung",
			Name: c.info.Name,
			Text: fmt.Sprintf("a callback of this %s is still running %v after its context was cancelled", c.info.Kind, c.ttl),
		})
	}
}

func (c *callback) finish() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.finished = true
	if c.timer != nil {
		c.timer.Stop()
	}
	if c.reported {
		c.o.Meter.setHung(c, false)
	}
}

// health is the part of a Meter that knows which callbacks hang, and which alerts are set.
type health struct {
	mu     sync.Mutex
	own    map[*callback]bool
	alerts map[*Alert][]problem.Problem
	dirty  bool                 // the next Take has a row
	id     string               // names that row, since two clients may have one owner
	others map[string]remoteRow // by the name of the row
}

type remoteRow struct {
	list   []Hang
	alerts []problem.Problem
	at     time.Time
}

func (m *Meter) setHung(c *callback, hangs bool) {
	if m == nil {
		return
	}
	m.updateHealth(func(t *health) {
		delete(t.own, c)
		if hangs {
			t.own[c] = true
		}
	})
}

// updateHealth applies change, and marks the row for sending.
func (m *Meter) updateHealth(change func(*health)) {
	t := &m.health
	t.mu.Lock()
	if t.own == nil {
		t.id = rand.Text()
		t.own = map[*callback]bool{}
		t.alerts = map[*Alert][]problem.Problem{}
	}
	change(t)
	t.dirty = true
	t.mu.Unlock()
	m.markDirty()
}

// Hangs returns what hangs now, in this process and in those that report to it. The oldest comes first.
func (m *Meter) Hangs() []Hang {
	if m == nil {
		return nil
	}
	m.health.mu.Lock()
	defer m.health.mu.Unlock()
	return m.health.listLocked()
}

func (h *health) listLocked() []Hang {
	h.expireLocked()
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
		add(c.info, time.Since(c.since))
	}
	for _, row := range h.others {
		for _, one := range row.list {
			add(one, time.Since(row.at))
		}
	}
	all := slices.SortedFunc(maps.Values(sums), func(a, b Hang) int {
		return cmp.Or(cmp.Compare(b.Age, a.Age), cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Name, b.Name), cmp.Compare(a.Owner, b.Owner))
	})
	return all[:min(len(all), MaxHangs)]
}

func (h *health) expireLocked() {
	maps.DeleteFunc(h.others, func(_ string, row remoteRow) bool { return time.Since(row.at) > healthTTL })
}

// take returns the row for the node, if one is due. The row has the whole list, so a lost one does no harm.
func (h *health) take() []Row {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.dirty {
		return nil
	}
	h.dirty = false
	return []Row{{What: healthRow, Name: h.id, Hung: new(append([]Hang{}, h.listLocked()...)), Alerts: new(h.alertsLocked())}}
}

// add stores the row of another process.
func (h *health) add(r Row) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.expireLocked()
	delete(h.others, r.Name)
	row := remoteRow{at: time.Now()}
	if r.Hung != nil {
		for _, one := range (*r.Hung)[:min(len(*r.Hung), MaxHangs)] {
			row.list = append(row.list, one.Tidy())
		}
	}
	if r.Alerts != nil {
		row.alerts = sanitizeAlerts(*r.Alerts)
	}
	if len(row.list)+len(row.alerts) == 0 || len(h.others) >= maxProcesses {
		return
	}
	if h.others == nil {
		h.others = map[string]remoteRow{}
	}
	h.others[r.Name] = row
}
