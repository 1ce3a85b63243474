package events

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
)

// collect reads a stream to its end.
func collect(l *Log, opts Options) (got []string) {
	for e := range l.Stream(context.Background(), opts) {
		got = append(got, e.Type)
	}
	return got
}

func TestEventsResume(t *testing.T) {
	l := NewLog()
	for i := range 5 {
		l.Add(Event{Type: fmt.Sprint(i + 1)})
	}
	for _, tt := range []struct{ name, after, want string }{
		{"from the start", "", "[1 2 3 4 5]"},
		{"after the third", l.boot + "-3", "[4 5]"},
		{"after the last", l.boot + "-5", "[]"},
		{"before the first", l.boot + "-0", "[1 2 3 4 5]"},
		{"another boot", "deadbeef-3", "[reset 1 2 3 4 5]"},
		{"from the future", l.boot + "-6", "[reset 1 2 3 4 5]"},
		{"nonsense", "x", "[reset 1 2 3 4 5]"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			if got := fmt.Sprint(collect(l, Options{After: tt.after, Backlog: true})); got != tt.want {
				t.Errorf("got %s, want %s", got, tt.want)
			}
		})
	}
}

func TestOldestEventsAreEvicted(t *testing.T) {
	l := NewLog()
	for i := range RingSize + 2 {
		l.Add(Event{Type: fmt.Sprint(i + 1)})
	}
	got := collect(l, Options{Backlog: true})
	if len(got) != RingSize || got[0] != "3" {
		t.Fatalf("%d events from %s on", len(got), got[0])
	}
	if got := collect(l, Options{After: l.boot + "-1", Backlog: true}); got[0] != "reset" || got[1] != "3" {
		t.Errorf("after a forgotten event: %v …", got[:2])
	}
	if got := collect(l, Options{After: l.boot + "-2", Backlog: true}); got[0] != "3" {
		t.Errorf("after the last forgotten event nothing is missing, yet: %v …", got[:1])
	}
}

// Frequent lock events do not evict the others, and a reader is notified when it has missed some.
func TestEventsOfLocks(t *testing.T) {
	l := NewLog()
	l.Add(Event{Type: "quorum_lost"})
	l.Add(Event{Type: "quorum_restored"})
	for range 2 * RingSize {
		l.Add(Event{Type: "lock_acquired"})
		l.Add(Event{Type: "lock_released"})
	}
	l.Add(Event{Type: "stopping"})
	got := collect(l, Options{Backlog: true})
	if len(got) != 3+RingSize || got[0] != "quorum_lost" || got[1] != "quorum_restored" || got[len(got)-1] != "stopping" {
		t.Errorf("%d events: %v … %v", len(got), got[:2], got[len(got)-1])
	}
	if got := collect(l, Options{After: l.boot + "-1", Backlog: true}); len(got) != 3+RingSize || got[0] != "reset" || got[1] != "quorum_restored" {
		t.Errorf("after the first %d events: %v …", len(got), got[:2])
	}
	if got := collect(l, Options{After: fmt.Sprintf("%s-%d", l.boot, l.next-3), Backlog: true}); fmt.Sprint(got) != "[lock_released stopping]" {
		t.Errorf("after the last but two: %v", got)
	}
}

// A reader that is overtaken learns that it missed something.
func TestEventsSlowReader(t *testing.T) {
	l := NewLog()
	l.Add(Event{Type: "1"})
	var got []string
	for e := range l.Stream(context.Background(), Options{}) {
		got = append(got, e.Type)
		if len(got) == 1 {
			for i := range RingSize + 10 {
				l.Add(Event{Type: fmt.Sprint(i + 2)})
			}
			l.Close()
		}
	}
	if len(got) != 1+1+RingSize || got[1] != "reset" || got[2] != "12" {
		t.Errorf("%d events: %v …", len(got), got[:3])
	}
}

func TestEventsFollow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := NewLog()
		l.Add(Event{Type: "before"})
		ctx, cancel := context.WithCancel(context.Background())
		var got []string
		var last error
		done := make(chan struct{})
		go func() {
			defer close(done)
			for e, err := range l.Stream(ctx, Options{}) {
				got, last = append(got, e.Type), err
			}
		}()
		synctest.Wait() // the reader waits now
		l.Add(Event{Type: "after"})
		synctest.Wait()
		cancel()
		<-done
		if fmt.Sprint(got) != "[before after ]" || last != context.Canceled {
			t.Errorf("got %q, %v", got, last)
		}
	})
}
