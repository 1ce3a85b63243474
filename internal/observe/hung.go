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
)

const (
	// hangRow is the sort of the row by which a process tells its node of its hangs. Older nodes ignore it.
	hangRow = "hung"
	// A process repeats that row while anything hangs. A process that was killed cannot say that its
	// hangs are over, so the node forgets a row that is not repeated.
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
		*text = strings.Map(func(r rune) rune {
			if !unicode.IsPrint(r) {
				return unicode.ReplacementChar
			}
			return r
		}, strings.ToValidUTF8((*text)[:min(len(*text), longestName)], ""))
	}
	h.Count, h.Age = max(h.Count, 1), max(h.Age, 0)
	return h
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

	mu         sync.Mutex // held while the timer's function works, so nothing is told after end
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
		c.o.Warn(Event{Type: "callback_hung", Name: c.of.Name, Text: fmt.Sprintf("a callback of this %s still runs %v after its context ended", c.of.Kind, c.ttl)})
	}
}

func (c *callback) end() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.over = true; c.timer != nil {
		c.timer.Stop()
	}
	if c.told {
		c.o.Meter.noteHang(c, false)
	}
}

// hangs is the part of a Meter that knows which callbacks hang.
type hangs struct {
	mu     sync.Mutex
	own    map[*callback]bool
	untold bool                  // the next Take has a row
	id     string                // names that row, since two clients may have one owner
	others map[string]heardHangs // by the name of the row
}

type heardHangs struct {
	list []Hang
	at   time.Time
}

func (m *Meter) noteHang(c *callback, hangs bool) {
	if m == nil {
		return
	}
	h := &m.hangs
	h.mu.Lock()
	if h.own == nil {
		h.own, h.id = map[*callback]bool{}, rand.Text()
	}
	if h.own[c], h.untold = true, true; !hangs {
		delete(h.own, c)
	}
	h.mu.Unlock()
	m.move()
}

// Hangs returns what hangs now, in this process and in those that report to it. The oldest comes first.
func (m *Meter) Hangs() []Hang {
	if m == nil {
		return nil
	}
	m.hangs.mu.Lock()
	defer m.hangs.mu.Unlock()
	return m.hangs.listLocked()
}

func (h *hangs) listLocked() []Hang {
	if h.forgetLocked(); len(h.own)+len(h.others) == 0 {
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

func (h *hangs) forgetLocked() {
	maps.DeleteFunc(h.others, func(_ string, heard heardHangs) bool { return time.Since(heard.at) > hangKept })
}

// take returns the row for the node, if one is due. The row has the whole list, so a lost one does no harm.
func (h *hangs) take() []Row {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.untold {
		return nil
	}
	h.untold = false
	return []Row{{What: hangRow, Name: h.id, Hung: new(append([]Hang{}, h.listLocked()...))}}
}

// add takes such a row of another process.
func (h *hangs) add(r Row) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.forgetLocked()
	delete(h.others, r.Name)
	if r.Hung == nil || len(*r.Hung) == 0 || len(h.others) >= mostProcesses {
		return
	}
	heard := heardHangs{at: time.Now()}
	for _, one := range (*r.Hung)[:min(len(*r.Hung), MostHangs)] {
		heard.list = append(heard.list, one.Tidy())
	}
	if h.others == nil {
		h.others = map[string]heardHangs{}
	}
	h.others[r.Name] = heard
}
