package recipes_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/quorate/quorate/recipes"
)

// Each test in this file guards against a known bug of other libraries, which its comment describes. Here: a candidate
// whose session expired while it waited becomes leader.
func TestNoZombieLeads(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		first := must(w.any.Election("x").Campaign(w.ctx, ""))
		c, f := w.process(recipes.Options{TTL: ttl, Owner: "c"})
		leads := make(chan *recipes.Leadership, 1)
		go func() { leads <- must(c.Election("x").Campaign(w.ctx, "")) }()
		time.Sleep(time.Second)
		f.set(func(f *faults) { f.cut = true })
		time.Sleep(2 * ttl)
		check(t, first.Resign(w.ctx))
		time.Sleep(ttl)
		if len(leads) != 0 {
			t.Fatal("a partitioned candidate became leader")
		}
		f.heal()
		l := <-leads
		if ks := w.candidates("x"); !l.Valid() || len(ks) != 1 || ks[0] != l.Key() {
			t.Errorf("valid %v, and in the wait queue %v", l.Valid(), ks)
		}
	})
}

// The error of a campaign leaves its key alive, and there is no leader.
func TestFailedCampaignLeavesNothing(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		first := must(w.any.Election("x").Campaign(w.ctx, ""))
		c, f := w.process(recipes.Options{TTL: time.Hour})
		f.set(func(f *faults) { f.lostReply = func(int) bool { return true } })
		for i := range 20 {
			ctx, cancel := context.WithTimeout(w.ctx, time.Duration(i)*10*time.Millisecond)
			if _, err := c.Election("x").Campaign(ctx, ""); !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("Campaign: %v", err)
			}
			cancel()
		}
		f.heal()
		time.Sleep(5 * time.Second)
		if ks := w.candidates("x"); len(ks) != 1 || ks[0] != first.Key() {
			t.Errorf("wait queue: %v", ks)
		}
	})
}

// Resign forgets its key when the request fails.
func TestResignIsNotForgotten(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.process(recipes.Options{TTL: time.Hour})
		l := must(c.Election("x").Campaign(w.ctx, ""))
		f.set(func(f *faults) { f.cut = true })
		ctx, cancel := context.WithTimeout(w.ctx, time.Second)
		defer cancel()
		if err := l.Resign(ctx); !errors.Is(err, recipes.ErrUnknownOutcome) || l.Valid() {
			t.Errorf("Resign while partitioned: %v, valid %v", err, l.Valid())
		}
		f.heal()
		must(w.any.Election("x").Campaign(w.ctx, ""))
	})
}

// Observe says nothing when there is no leader, is wrong after a reconnect, and ends silently when the store is
// compacted.
func TestObserveThroughFaults(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.process(recipes.Options{Owner: "observer"})
		seen := make(chan recipes.Candidate, 9)
		ctx, cancel := context.WithCancel(w.ctx)
		defer cancel()
		go func() {
			for l, err := range c.Election("x").Observe(ctx) {
				if err == nil {
					seen <- l
				}
			}
			close(seen)
		}()
		if l := <-seen; l.Fence != 0 {
			t.Errorf("%+v leads an election without candidates", l)
		}
		leads := w.startCandidates("x", []string{"a", "b", "c"}, defaultElectionOptions)
		first := <-leads
		if l := <-seen; l.Value != "a" || l.Fence != first.Fence() {
			t.Errorf("observed %+v", l)
		}
		f.set(func(f *faults) { f.cut = true })
		f.loseWatches()
		check(t, first.Resign(w.ctx))
		second := <-leads
		check(t, second.Resign(w.ctx))
		third := <-leads
		r := must(w.m.Client().Put(w.ctx, "other", ""))
		must(w.m.Client().Compact(w.ctx, r.Header.Revision))
		time.Sleep(time.Minute)
		if len(seen) != 0 {
			t.Errorf("observed %+v while partitioned", <-seen)
		}
		f.heal()
		if l := <-seen; l.Value != "c" || l.Fence != third.Fence() {
			t.Errorf("observed %+v after the reconnect, want c", l)
		}
		check(t, third.Resign(w.ctx))
		if l := <-seen; l != (recipes.Candidate{}) {
			t.Errorf("observed %+v, want nobody", l)
		}
		cancel()
		if l, ok := <-seen; ok {
			t.Errorf("observed %+v after the end", l)
		}
	})
}

// A Proclaim that arrives late brings an older value back.
func TestLateProclaim(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.process(recipes.Options{Owner: "c"})
		l := must(c.Election("x").Campaign(w.ctx, "0"))
		late := make(chan struct{})
		f.set(func(f *faults) { f.late = late })
		ctx, cancel := context.WithTimeout(w.ctx, time.Second)
		defer cancel()
		if err := l.Proclaim(ctx, "1"); !errors.Is(err, recipes.ErrUnknownOutcome) || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Proclaim: %v", err)
		}
		f.set(func(f *faults) { f.late = nil })
		check(t, l.Proclaim(w.ctx, "2"))
		close(late)
		synctest.Wait()
		time.Sleep(time.Second)
		i, err := w.any.Election("x").Info(w.ctx)
		if err != nil || i.Leader == nil || i.Leader.Value != "2" || !l.Valid() {
			t.Errorf("%+v, %v, valid %v", i.Leader, err, l.Valid())
		}
	})
}

// A candidate that yields leaves nothing behind that could queue again: the first attempt to put its claim is still in
// flight when it yields.
func TestYieldVoidsLatePut(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		first := must(w.any.Election("x").Campaign(w.ctx, ""))
		c, f := w.process(recipes.Options{Owner: "c", TTL: time.Hour})
		late := make(chan struct{})
		f.set(func(f *faults) { f.late, f.lateOnce = late, true })
		leads := make(chan string)
		go func() {
			l := must(c.Election("x").Campaign(w.ctx, ""))
			leads <- "c"
			check(t, l.Resign(w.ctx))
			leads <- "nobody"
		}()
		time.Sleep(time.Second)
		if n := len(w.candidates("x")); n != 2 {
			t.Fatalf("%d in the wait queue", n)
		}
		go func() {
			l := must(w.any.Election("x", recipes.ElectionOptions{Priority: 1}).Campaign(w.ctx, ""))
			leads <- "preferred"
			check(t, l.Resign(w.ctx))
			leads <- "over"
		}()
		time.Sleep(time.Second)
		check(t, first.Resign(w.ctx))
		time.Sleep(time.Second) // c has yielded
		close(late)
		time.Sleep(time.Second)
		history := ""
		for range 4 {
			history += <-leads + " "
		}
		if !strings.HasPrefix(history, "preferred ") || (!strings.Contains(history, "c nobody") && !strings.Contains(history, "c over nobody")) {
			t.Errorf("who led: %s", history)
		}
		if ks := w.candidates("x"); len(ks) != 0 {
			t.Errorf("orphaned claims in the wait queue: %v", ks)
		}
	})
}

// A yield whose outcome is not known takes effect later, under a leader.
func TestLateYield(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		first := must(w.any.Election("x").Campaign(w.ctx, ""))
		c, f := w.process(recipes.Options{Owner: "c", TTL: time.Hour})
		leads := make(chan *recipes.Leadership, 1)
		go func() { leads <- must(c.Election("x").Campaign(w.ctx, "")) }()
		time.Sleep(time.Second)
		ctx, cancel := context.WithCancel(w.ctx)
		defer cancel()
		go w.any.Election("x", recipes.ElectionOptions{Priority: 1}).Campaign(ctx, "")
		time.Sleep(time.Second)
		late := make(chan struct{})
		f.set(func(f *faults) { f.late = late })
		check(t, first.Resign(w.ctx))
		time.Sleep(10 * time.Millisecond)
		cancel() // the preferred one leaves, led or not
		time.Sleep(time.Second)
		f.set(func(f *faults) { f.late = nil })
		l := <-leads
		close(late)
		time.Sleep(time.Minute)
		if ks := w.candidates("x"); !l.Valid() || len(ks) != 1 || ks[0] != l.Key() {
			t.Errorf("valid %v, and in the wait queue %v", l.Valid(), ks)
		}
	})
}

// etcd's own Election, and so `etcdctl elect`, on the same prefix is in the same wait queue, and its value is seen.
func TestElectionInterop(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		etcd := w.m.NewClient(newFaults().seam())
		defer etcd.Close()
		s := must(concurrency.NewSession(etcd))
		defer s.Close()
		theirs := concurrency.NewElection(s, "/quorate/v1/election/x%2Fy")
		ours := w.any.Election("x/y")
		for range 5 {
			l := must(ours.Campaign(w.ctx, "ours"))
			if r := must(theirs.Leader(w.ctx)); string(r.Kvs[0].Key) != l.Key() || leaderValue(r.Kvs[0]) != "ours" {
				t.Errorf("etcd's Election sees %v leading", r.Kvs)
			}
			got := make(chan error)
			go func() { got <- theirs.Campaign(w.ctx, `{"priority":7}`) }()
			time.Sleep(time.Second)
			if len(w.candidates("x%2Fy")) != 2 {
				t.Fatal(w.candidates("x%2Fy"))
			}
			check(t, l.Resign(w.ctx))
			check(t, <-got)
			if r := must(theirs.Leader(w.ctx)); leaderValue(r.Kvs[0]) != `{"priority":7}` {
				t.Errorf("etcd's Election sees %v leading", r.Kvs)
			}
			again := make(chan *recipes.Leadership)
			go func() { again <- must(ours.Campaign(w.ctx, "again")) }()
			time.Sleep(time.Second)
			i, err := ours.Info(w.ctx)
			if err != nil || i.Leader == nil || i.Leader.Value != `{"priority":7}` ||
				i.Leader.Owner != "" || i.Leader.Key != theirs.Key() || len(i.Waiters) != 1 {
				t.Errorf("%+v, %v", i, err)
			}
			if err := ours.Transfer(w.ctx, ""); !errors.Is(err, recipes.ErrNoCandidate) {
				t.Errorf("Transfer from etcd's Election: %v", err)
			}
			check(t, theirs.Resign(w.ctx))
			l = <-again
			check(t, l.Resign(w.ctx))
		}
	})
}
