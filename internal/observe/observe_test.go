package observe

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func newRecordingObserver() (*Observer, *[]Event) {
	var mu sync.Mutex // two timers may fire at the same instant
	var events []Event
	notify := func(e Event) {
		mu.Lock()
		defer mu.Unlock()
		events = append(events, e)
	}
	return &Observer{Log: slog.New(slog.DiscardHandler), Notify: notify, Meter: &Meter{}}, &events
}

func TestRepeatsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, events := newRecordingObserver()
		for range 100 {
			o.Warn(Event{Type: "item_failed", Name: "a", Error: strings.Repeat("€", 1000)})
		}
		if len(*events) != maxPerName || (*events)[0].Error != strings.Repeat("€", maxErrorBytes/3) {
			t.Fatalf("of one name: %+v", *events)
		}
		for i := range 500 {
			o.Warn(Event{Type: "item_failed", Name: fmt.Sprint(i)})
		}
		o.Warn(Event{Type: "item_dead", Name: "a"})
		if len(*events) != maxPerType+1 {
			t.Fatalf("%d events of many names, and one of another type", len(*events))
		}
		time.Sleep(repeatWindow)
		*events = nil
		o.Warn(Event{Type: "item_failed", Name: "a"})
		o.Warn(Event{Type: "item_failed", Name: "a"})
		if len(*events) != 2 || !strings.Contains((*events)[0].Text, "95 similar") || (*events)[1].Text != "" {
			t.Errorf("a minute later: %+v", *events)
		}
	})
}

// A handler is stuck after three TTLs, unless handlers usually take that long.
func TestStuck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, events := newRecordingObserver()
		h := o.Handlers(Items, "a", 10*time.Second)
		defer h.Close()
		for i, step := range []struct {
			takes time.Duration
			want  []string
		}{
			{29 * time.Second, nil},
			{110 * time.Second, nil},
			{time.Hour + time.Second, []string{"3m21s", "13m26s", "53m46s"}},
			{time.Hour, nil},
		} {
			w := Work{ID: "x", Attempt: 1}
			h.Begin(&w, "", "")
			time.Sleep(step.takes)
			h.End(&w, nil)
			synctest.Wait()
			var ages []string
			for _, e := range *events {
				_, age, _ := strings.Cut(strings.TrimSuffix(e.Text, ", in attempt 1"), "item x has been with its handler for ")
				ages = append(ages, age)
			}
			*events = nil
			if !slices.Equal(ages, step.want) {
				t.Errorf("step %d: stuck at %q, want %q", i, ages, step.want)
			}
		}
	})
}

func TestMeter(t *testing.T) {
	moves := 0
	m, sum := &Meter{Moved: func() { moves++ }}, &Meter{}
	for i := range 3 * MaxNames {
		m.Series(Items, fmt.Sprint("\xff", i)).Count(Done)
	}
	m.Series(Waits, "lock").Time(time.Second)
	for _, r := range append(m.Take(), Row{What: "of a newer program"}) {
		sum.Add(r)
	}
	done := uint64(0)
	for _, r := range sum.Rows() {
		done += r.Results[Done]
		if r.What == Waits && (r.Buckets[5] != 1 || r.Micros != 1e6) {
			t.Errorf("a second is counted as %+v", r)
		}
	}
	if n := len(sum.Rows()); n > MaxNames+2 || done != 3*MaxNames || moves != 1 || len(m.Take()) != 0 {
		t.Errorf("%d series have %d items; %d moves", n, done, moves)
	}
}

func TestTraceContext(t *testing.T) {
	const good = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
	o, _ := newRecordingObserver()
	for given, want := range map[string]string{
		good: good, "": "", "\"\n": "", strings.ToUpper(good): "",
		"00-00000000000000000000000000000000-b7ad6b7169203331-01": "",
	} {
		if got, _ := o.TraceContext(t.Context(), given, ""); got != want {
			t.Errorf("%q is carried as %q", given, got)
		}
	}
}

// Without a provider, all that is done for a lock, an item and a message allocates nothing.
func TestNoCostWithoutProvider(t *testing.T) {
	o, _ := newRecordingObserver()
	h := o.Handlers(Items, "a", time.Hour)
	defer h.Close()
	ctx, w := context.Background(), &Work{}
	if n := testing.AllocsPerRun(100, func() {
		span := o.Start(ctx, "hold", "lock", "a")
		span.Context(ctx)
		span.End(nil)
		o.Meter.Series(Holds, "lock").Time(time.Second)
		parent, state := o.TraceContext(ctx, "", "")
		h.Begin(w, parent, state)
		w.Context(ctx)
		h.End(w, nil)
		h.Count(Done)
	}); n != 0 {
		t.Errorf("%v allocations", n)
	}
}

func BenchmarkHandler(b *testing.B) {
	o, _ := newRecordingObserver()
	h, w := o.Handlers(Items, "a", time.Hour), &Work{}
	defer h.Close()
	for b.Loop() {
		h.Begin(w, "", "")
		h.End(w, nil)
		h.Count(Done)
	}
}
