package recipes_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/setting"
)

// A first read that is rejected waits for the cluster, like one that hangs.
func TestFirstReadRefused(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		a, _ := w.process(recipes.Options{})
		must(a.Register(w.ctx, mail("a")))
		b, f := w.process(recipes.Options{})
		refuse := func(f *faults) { f.failing = func(string) bool { return true } }
		f.set(refuse)
		time.AfterFunc(300*time.Millisecond, f.heal)
		if list, fresh := b.Service("mail").List(); len(list) != 1 || fresh.Err != nil {
			t.Errorf("the first read was rejected for a moment: %v, %+v", list, fresh)
		}
		c, f := w.process(recipes.Options{})
		f.set(refuse)
		began := time.Now()
		if list, fresh := c.Service("mail").List(); len(list) != 0 || !errors.Is(fresh.Err, recipes.ErrNoQuorum) || fresh.StaleSince.IsZero() {
			t.Errorf("rejected all the time: %v, %+v", list, fresh)
		}
		if took := time.Since(began); took != time.Second {
			t.Errorf("the first read waited for %v", took)
		}
	})
}

// When the cluster is recreated, running processes register again, and readers see no gap. Instances that do not return
// expire.
func TestServiceOfNewCluster(t *testing.T) {
	dir := t.TempDir()
	inVirtualTime(t, func(t *testing.T, w *world) {
		recreated := w.newCluster(dir)
		a, moveA := recreated.process(20 * time.Second)
		b, _ := recreated.process(0) // it does not come back
		reader, moveReader := recreated.process(2 * time.Second)
		must(a.Register(w.ctx, mail("a")))
		must(b.Register(w.ctx, mail("b")))
		must(reader.Register(w.ctx, recipes.Instance{Service: "web", ID: "r", Addr: "r:1"})) // so that it notices first
		s := reader.Service("mail")
		s.List()
		moveA()
		moveReader()
		movedAt, stale := time.Now(), false
		for time.Since(movedAt) < 30*time.Second {
			list, fresh := s.List()
			if len(list) == 0 || list[0].ID != "a" {
				t.Fatalf("%v after the move: %v, %+v", time.Since(movedAt), list, fresh)
			}
			if _, err := s.Pick(recipes.Random); err != nil {
				t.Fatal(err)
			}
			if len(list) == 2 && fresh.Err != nil && fresh.Revision < 100 {
				stale = true
			}
			time.Sleep(10 * time.Millisecond)
		}
		if !stale {
			t.Error("the list was never marked as coming from the previous cluster")
		}
		if list, fresh := s.List(); len(list) != 1 || fresh.Err != nil || !fresh.StaleSince.IsZero() {
			t.Errorf("in the end: %v, %+v", list, fresh)
		}
	})
}

// The cluster is recreated under running processes, without the setting: they continue with its last value, and nothing
// is applied. Then it is restored from an older backup, and they follow that.
func TestSettingOfNewCluster(t *testing.T) {
	dir := t.TempDir()
	inVirtualTime(t, func(t *testing.T, w *world) {
		recreated := w.newCluster(dir)
		c, move := recreated.process(0)
		s := setting.New(c, "limits", -1)
		backup := map[string]string{}
		for i := range 3 {
			if i == 2 { // of version 2
				for _, kv := range must(w.m.Client().Get(w.ctx, "/quorate/v1/", clientv3.WithPrefix())).Kvs {
					if strings.Contains(string(kv.Key), "limits") {
						backup[string(kv.Key)] = string(kv.Value)
					}
				}
			}
			must(s.Set(w.ctx, 10+i))
		}
		var applied []int
		ctx, stop := context.WithCancel(w.ctx)
		var applying sync.WaitGroup
		applying.Go(func() {
			s.Apply(ctx, nil, func(_ context.Context, v setting.Version[int]) error { applied = append(applied, v.Value); return nil })
		})
		time.Sleep(time.Second)
		move()
		for movedAt := time.Now(); time.Since(movedAt) < 30*time.Second; time.Sleep(10 * time.Millisecond) {
			if now, _ := s.Now(); now.Value != 12 || now.Number != 3 {
				t.Fatalf("%v after the move: %+v", time.Since(movedAt), now)
			}
		}
		if fresh := s.Fresh(); fresh.Err != nil || fresh.Revision > 50 {
			t.Errorf("the new cluster is not followed: %+v", fresh)
		}
		if len(applied) != 1 {
			t.Errorf("applied: %v", applied)
		}
		if _, err := s.Update(w.ctx, func(n *int) error { *n++; return nil }); !errors.Is(err, setting.ErrChanged) {
			t.Errorf("an update of a value that the cluster does not have: %v", err)
		}
		for k, v := range backup {
			must(recreated.m.Client().Put(w.ctx, k, v))
		}
		time.Sleep(time.Second)
		if s.Load() != 11 || !slices.Equal(applied, []int{12, 11}) {
			t.Errorf("restored: %d, applied %v", s.Load(), applied)
		}
		stop()
		applying.Wait()
	})
}

// After the cluster is recreated, live agents register again one by one. The first few must not be mistaken for the
// full set.
func TestAppliedInNewCluster(t *testing.T) {
	dir := t.TempDir()
	inVirtualTime(t, func(t *testing.T, w *world) {
		recreated := w.newCluster(dir)
		controller, move := recreated.process(0)
		s, agents := setting.New(controller, "limits", 0), controller.Service("agents")
		ctx, stop := context.WithCancel(w.ctx)
		var applying sync.WaitGroup
		var moves []func()
		for _, id := range []string{"a", "b"} {
			c, move := recreated.process(0)
			moves = append(moves, move)
			me := must(c.Register(w.ctx, recipes.Instance{Service: "agents", ID: id, Addr: recipes.NoAddr}))
			applying.Go(func() {
				setting.New(c, "limits", 0).Apply(ctx, me, func(context.Context, setting.Version[int]) error { return nil })
			})
		}
		check(t, s.Applied(w.ctx, agents, must(s.Set(w.ctx, 1))))
		move()
		moves[0]()
		time.Sleep(5 * time.Second) // by then a has registered again
		n := must(s.Set(w.ctx, 2))
		bound, cancel := context.WithTimeout(w.ctx, 4*time.Second)
		defer cancel()
		if err := s.Applied(bound, agents, n); err == nil || !strings.Contains(err.Error(), "b has gone, or has not registered again yet") {
			t.Errorf("b is not back: %v", err)
		}
		moves[1]()
		check(t, s.Applied(w.ctx, agents, n))
		stop()
		applying.Wait()
	})
}
