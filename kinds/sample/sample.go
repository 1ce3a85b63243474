// Package sample stores data of every recipe, and checks later that all of it is there and usable.
// It is compiled against every version since the first one with a stable data format. So it uses
// only the API of that first version.
package sample

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/quorate/quorate/recipes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// TTL of what the sample holds: it outlives its process for as long as any test runs.
const TTL = time.Hour

const (
	owner = "sample"
	never = 50 * 365 * 24 * time.Hour // no test runs that late
)

// A store is one run of Store.
type store struct {
	*recipes.Client
	ctx context.Context
}

// Store puts something into the cluster with every recipe. What it holds and waits for
// stays for the TTL if the process ends without closing c, whose owner is "sample".
func Store(ctx context.Context, c *recipes.Client) error {
	s := store{c, ctx}
	for _, part := range []func() error{s.keys, s.locks, s.semaphore, s.election, s.queues, s.taken, s.gates, s.registry} {
		if err := part(); err != nil {
			return err
		}
	}
	return nil
}

func (s store) keys() error {
	for _, op := range []clientv3.Op{
		clientv3.OpPut("sample/text", "first"), clientv3.OpPut("sample/text", "second"),
		clientv3.OpPut("sample/größe", "\x00\xff"), clientv3.OpPut("sample/empty", ""), clientv3.OpPut("sample/large", strings.Repeat("large ", 500)),
		clientv3.OpPut("sample/gone", "1"), clientv3.OpDelete("sample/gone"),
	} {
		if _, err := s.Etcd().Do(s.ctx, op); err != nil {
			return err
		}
	}
	return nil
}

// locks: one is held and wanted, another has two readers.
func (s store) locks() error {
	if _, err := s.Mutex("held").Lock(s.ctx); err != nil {
		return err
	}
	go s.Mutex("held").Lock(s.ctx)
	for range 2 {
		if _, err := s.RWMutex("read").RLock(s.ctx); err != nil {
			return err
		}
	}
	return s.until(func() (bool, error) {
		i, err := s.Mutex("held").Info(s.ctx)
		return len(i.Waiters) == 1, err
	})
}

func (s store) semaphore() error {
	sem := s.Semaphore("licences", 1)
	if err := sem.SetLimit(s.ctx, 3); err != nil {
		return err
	}
	if _, err := sem.Acquire(s.ctx, 2); err != nil {
		return err
	}
	go sem.Acquire(s.ctx, 2)
	return s.until(func() (bool, error) {
		i, err := sem.Info(s.ctx)
		return len(i.Waiters) == 1, err
	})
}

func (s store) election() error {
	l, err := s.Election("boss").Campaign(s.ctx, "first")
	if err != nil {
		return err
	}
	if err := l.Proclaim(s.ctx, "first \xff"); err != nil {
		return err
	}
	go s.Election("boss", recipes.ElectionOptions{Priority: 5}).Campaign(s.ctx, "second")
	return s.until(func() (bool, error) {
		i, err := s.Election("boss").Info(s.ctx)
		return len(i.Waiters) == 1, err
	})
}

func (s store) queue(name string) *recipes.Queue[string] {
	return recipes.NewQueue[string](s, name, queueOptions(name))
}

func queueOptions(name string) recipes.QueueOptions {
	return recipes.QueueOptions{Strict: name == "strict", Bound: map[string]int{"full": 2}[name], Window: TTL}
}

// orders are delivered in this order to one consumer: by priority, and then as they came.
var orders = []string{"urgent", "a1", "b1", "a2", strings.Repeat("large ", 500), "a3"}

func (s store) queues() error {
	for _, item := range []struct {
		queue, value string
		o            recipes.ItemOptions
	}{
		{"orders", orders[1], recipes.ItemOptions{Key: "a", ID: "order 1"}},
		{"orders", orders[2], recipes.ItemOptions{Key: "b \xff"}},
		{"orders", orders[3], recipes.ItemOptions{Key: "a"}},
		{"orders", orders[4], recipes.ItemOptions{}},
		{"orders", orders[5], recipes.ItemOptions{Key: "a"}},
		{"orders", orders[0], recipes.ItemOptions{Priority: 7}},
		{"strict", "1", recipes.ItemOptions{}},
		{"strict", "2", recipes.ItemOptions{}},
		{"later", "not yet", recipes.ItemOptions{Delay: never}},
		{"full", "1", recipes.ItemOptions{}},
		{"full", "2", recipes.ItemOptions{}},
		{"paused", "1", recipes.ItemOptions{}},
		{"dead", "1", recipes.ItemOptions{}},
		{"taken", "1", recipes.ItemOptions{}},
	} {
		if _, err := s.queue(item.queue).Enqueue(s.ctx, item.value, item.o); err != nil {
			return fmt.Errorf("enqueue %q: %w", item.queue, err)
		}
	}
	return s.queue("paused").Pause(s.ctx)
}

// taken: one consumer has an item and never ends with it, another one's died.
func (s store) taken() error {
	for _, name := range []string{"taken", "dead"} {
		ds, err := s.queue(name).Receive(s.ctx, 1)
		if err != nil {
			return err
		}
		if name == "dead" {
			if err := ds[0].Settle(recipes.Reject("broken")); err != nil {
				return err
			}
		}
	}
	return nil
}

// gates: one condition queue is closed, another one was opened once.
func (s store) gates() error {
	for _, name := range []string{"closed", "opened"} {
		q := gate(s, name)
		if _, err := q.Enqueue(s.ctx, "1"); err != nil {
			return err
		}
		if name == "opened" {
			if err := q.Open(s.ctx); err != nil {
				return err
			}
		}
		if _, err := q.Enqueue(s.ctx, "2"); err != nil {
			return err
		}
	}
	return nil
}

func gate(src recipes.Source, name string) *recipes.ConditionQueue[string] {
	return recipes.NewConditionQueue[string](src, name, recipes.Condition{Size: 100})
}

func (s store) registry() error {
	for _, in := range []recipes.Instance{
		{Service: "web", ID: "one", Addr: "10.0.0.1:80", Zone: "a", Weight: 3, Metadata: map[string]string{"größe": "1"}},
		{Service: "web", ID: "two", Addr: "10.0.0.2:80", NotServing: true},
	} {
		if _, err := s.Register(s.ctx, in); err != nil {
			return err
		}
	}
	return nil
}

func (s store) until(is func() (bool, error)) error {
	for {
		if ok, err := is(); ok || err != nil {
			return err
		}
		select {
		case <-time.After(10 * time.Millisecond):
		case <-s.ctx.Done():
			return errors.Join(errors.New("nobody stands in the line"), context.Cause(s.ctx))
		}
	}
}
