package recipes_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/recipes"
)

// startCandidates starts one process per candidate, in order, and reports each leadership.
func (w *world) startCandidates(name string, owners []string, o func(i int) recipes.ElectionOptions) <-chan *recipes.Leadership {
	w.t.Helper()
	leads := make(chan *recipes.Leadership)
	for i, owner := range owners {
		c, _ := w.process(recipes.Options{Owner: owner})
		go func() {
			if l, err := c.Election(name, o(i)).Campaign(w.ctx, owner); err == nil {
				leads <- l
			}
		}()
		for len(w.candidates(name)) <= i {
			time.Sleep(time.Millisecond)
		}
	}
	return leads
}

func defaultElectionOptions(int) recipes.ElectionOptions { return recipes.ElectionOptions{} }

func leaderOwner(w *world, name string) string {
	i, err := w.any.Election(name).Info(w.ctx)
	if err != nil || i.Leader == nil {
		return fmt.Sprint("nobody ", err)
	}
	return i.Leader.Owner
}

// A leader names its successor by owner or by key, and all earlier candidates yield. Without that successor it keeps
// leading.
func TestTransfer(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		leads := w.startCandidates("x", []string{"a:1", "b:1", "c:1", "d:1", "d:2"}, func(i int) recipes.ElectionOptions {
			return recipes.ElectionOptions{Priority: i % 3} // a transfer overrides priorities
		})
		l := <-leads
		for _, nobody := range []string{"e", "d:3", "a", "a:1", l.Key()} {
			if err := l.Transfer(w.ctx, nobody); !errors.Is(err, recipes.ErrNoCandidate) || !l.Valid() {
				t.Errorf("Transfer to %q: %v, valid %v", nobody, err, l.Valid())
			}
		}
		for _, step := range []struct{ to, follows string }{{"d", "d:1"}, {"b:1", "b:1"}} {
			check(t, l.Transfer(w.ctx, step.to))
			if l.Valid() {
				t.Error("still valid after Transfer")
			}
			next := <-leads
			if who := leaderOwner(w, "x"); who != step.follows || next.Fence() <= l.Fence() {
				t.Errorf("after Transfer to %s, %s leads with fence %d after %d", step.to, who, next.Fence(), l.Fence())
			}
			l = next
		}
		info, err := w.any.Election("x").Info(w.ctx)
		if err != nil || len(info.Waiters) != 2 {
			t.Fatalf("%+v, %v", info, err)
		}
		key := info.Waiters[1].Key
		check(t, l.Transfer(w.ctx, key))
		l = <-leads
		if l.Key() != key {
			t.Errorf("%s leads, not %s", l.Key(), key)
		}
		check(t, l.Transfer(w.ctx, "")) // whoever is next
		l = <-leads
		check(t, l.Resign(w.ctx))
		if err := l.Transfer(w.ctx, "a"); !errors.Is(err, recipes.ErrReleased) {
			t.Errorf("Transfer after Resign: %v", err)
		}
	})
}

// Any process may request a transfer. The call returns once the leader has stepped down.
func TestAskForTransfer(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		x := w.any.Election("x")
		if err := x.Transfer(w.ctx, ""); !errors.Is(err, recipes.ErrNoCandidate) {
			t.Errorf("nobody leads: %v", err)
		}
		leads := w.startCandidates("x", []string{"a:1", "b:1", "c:1"}, defaultElectionOptions)
		l := <-leads
		if err := x.Transfer(w.ctx, "e"); !errors.Is(err, recipes.ErrNoCandidate) || !strings.Contains(err.Error(), `"e"`) {
			t.Errorf("to nobody: %v", err)
		}
		check(t, x.Transfer(w.ctx, "a")) // it leads already
		if !l.Valid() {
			t.Fatal(l.Err())
		}
		ctx := l.Context(w.ctx)
		check(t, x.Transfer(w.ctx, "c"))
		<-ctx.Done()
		if l.Valid() || !errors.Is(context.Cause(ctx), recipes.ErrReleased) {
			t.Errorf("valid %v, cause %v", l.Valid(), context.Cause(ctx))
		}
		<-leads
		if who := leaderOwner(w, "x"); who != "c:1" {
			t.Errorf("%s leads", who)
		}
		check(t, x.Transfer(w.ctx, ""))
		<-leads
		if who := leaderOwner(w, "x"); who != "b:1" {
			t.Errorf("%s leads", who)
		}
	})
}

// The earliest waiter with the highest priority leads next. A current leader is never preempted.
func TestPriority(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		prio := []int{0, 1, -1, 5, 2, 5}
		leads := w.startCandidates("x", []string{"a", "b", "c", "d", "e", "f"}, func(i int) recipes.ElectionOptions {
			return recipes.ElectionOptions{Priority: prio[i]}
		})
		order := ""
		for range prio {
			l := <-leads
			time.Sleep(time.Minute)
			if !l.Valid() {
				t.Error("a leader was replaced")
			}
			order += leaderOwner(w, "x")
			check(t, l.Resign(w.ctx))
		}
		if order != "adfeb"+"c" {
			t.Errorf("they led in the order %s", order)
		}
	})
}

// One transfer request makes exactly one leader step down, even if its response is lost.
func TestTransferAsksOne(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		leads := make(chan string, 9)
		for _, who := range []string{"a", "b", "c"} {
			c, _ := w.process(recipes.Options{Owner: who})
			go c.Election("x").Run(w.ctx, "", func(ctx context.Context, l *recipes.Leadership) error {
				leads <- who
				<-ctx.Done()
				return nil
			})
			time.Sleep(time.Second)
		}
		c, f := w.process(recipes.Options{})
		f.set(func(f *faults) { f.lostReply = nth(1) })
		check(t, c.Election("x").Transfer(w.ctx, ""))
		time.Sleep(10 * time.Second)
		if a, b := <-leads, <-leads; a != "a" || b != "b" || len(leads) > 0 {
			t.Errorf("led: %s, %s, and %d more", a, b, len(leads))
		}
	})
}
