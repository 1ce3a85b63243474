// Package sample stores data of every recipe, and checks later that all of it is there and usable.
// It is also compiled against the oldest version from which a cluster upgrades, so it uses only the API of 1.6.
package sample

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/recipes"
)

// TTL is the lease TTL of the sample's holds. They outlive their process for as long as any test runs.
const TTL = time.Hour

const (
	owner = "sample"
	never = 50 * 365 * 24 * time.Hour // no test runs that late
)

// A writer is one run of Store.
type writer struct {
	*recipes.Client
	ctx context.Context
}

// Store puts something into the cluster with every recipe. What it holds and waits for
// stays for the TTL if the process ends without closing c, whose owner is "sample".
func Store(ctx context.Context, c *recipes.Client) error {
	s := writer{c, ctx}
	for _, part := range []func() error{s.keys, s.locks, s.semaphore, s.election, s.queues, s.deliveries, s.conditionQueues, s.registry} {
		if err := part(); err != nil {
			return err
		}
	}
	return nil
}

func (w writer) keys() error {
	for _, op := range []clientv3.Op{
		clientv3.OpPut("sample/text", "first"), clientv3.OpPut("sample/text", "second"),
		clientv3.OpPut("sample/größe", "\x00\xff"), clientv3.OpPut("sample/empty", ""), clientv3.OpPut("sample/large", strings.Repeat("large ", 500)),
		clientv3.OpPut("sample/gone", "1"), clientv3.OpDelete("sample/gone"),
	} {
		if _, err := w.Etcd().Do(w.ctx, op); err != nil {
			return err
		}
	}
	return nil
}

// locks leaves one lock with a holder and a waiter, and another with two readers.
func (w writer) locks() error {
	if _, err := w.Mutex("held").Lock(w.ctx); err != nil {
		return err
	}
	go w.Mutex("held").Lock(w.ctx)
	for range 2 {
		if _, err := w.RWMutex("read").RLock(w.ctx); err != nil {
			return err
		}
	}
	return w.waitUntil(func() (bool, error) {
		i, err := w.Mutex("held").Info(w.ctx)
		return len(i.Waiters) == 1, err
	})
}

func (w writer) semaphore() error {
	sem := w.Semaphore("licences", 1)
	if err := sem.SetLimit(w.ctx, 3); err != nil {
		return err
	}
	if _, err := sem.Acquire(w.ctx, 2); err != nil {
		return err
	}
	go sem.Acquire(w.ctx, 2)
	return w.waitUntil(func() (bool, error) {
		i, err := sem.Info(w.ctx)
		return len(i.Waiters) == 1, err
	})
}

func (w writer) election() error {
	l, err := w.Election("boss").Campaign(w.ctx, "first")
	if err != nil {
		return err
	}
	if err := l.Proclaim(w.ctx, "first \xff"); err != nil {
		return err
	}
	go w.Election("boss", recipes.ElectionOptions{Priority: 5}).Campaign(w.ctx, "second")
	return w.waitUntil(func() (bool, error) {
		i, err := w.Election("boss").Info(w.ctx)
		return len(i.Waiters) == 1, err
	})
}

func (w writer) queue(name string) *recipes.Queue[string] {
	return recipes.NewQueue[string](w, name, queueOptions(name))
}

func queueOptions(name string) recipes.QueueOptions {
	return recipes.QueueOptions{Strict: name == "strict", Bound: map[string]int{"full": 2}[name], Window: TTL}
}

// orders are delivered in this order to one consumer: by priority, and then as they came.
var orders = []string{"urgent", "a1", "b1", "a2", strings.Repeat("large ", 500), "a3"}

func (w writer) queues() error {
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
		if _, err := w.queue(item.queue).Enqueue(w.ctx, item.value, item.o); err != nil {
			return fmt.Errorf("enqueue %q: %w", item.queue, err)
		}
	}
	return w.queue("paused").Pause(w.ctx)
}

// deliveries leaves one item unsettled, and another as a dead letter.
func (w writer) deliveries() error {
	for _, name := range []string{"taken", "dead"} {
		ds, err := w.queue(name).Receive(w.ctx, 1)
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

// conditionQueues leaves one condition queue closed, and opens another one once.
func (w writer) conditionQueues() error {
	for _, name := range []string{"closed", "opened"} {
		q := conditionQueue(w, name)
		if _, err := q.Enqueue(w.ctx, "1"); err != nil {
			return err
		}
		if name == "opened" {
			if err := q.Open(w.ctx); err != nil {
				return err
			}
		}
		if _, err := q.Enqueue(w.ctx, "2"); err != nil {
			return err
		}
	}
	return nil
}

func conditionQueue(src recipes.Source, name string) *recipes.ConditionQueue[string] {
	return recipes.NewConditionQueue[string](src, name, recipes.Condition{Size: 100})
}

func (w writer) registry() error {
	for _, in := range []recipes.Instance{
		{Service: "web", ID: "one", Addr: "10.0.0.1:80", Zone: "a", Weight: 3, Metadata: map[string]string{"größe": "1"}},
		{Service: "web", ID: "two", Addr: "10.0.0.2:80", NotServing: true},
	} {
		if _, err := w.Register(w.ctx, in); err != nil {
			return err
		}
	}
	return nil
}

func (w writer) waitUntil(cond func() (bool, error)) error {
	for {
		if ok, err := cond(); ok || err != nil {
			return err
		}
		select {
		case <-time.After(10 * time.Millisecond):
		case <-w.ctx.Done():
			return errors.Join(errors.New("nobody stands in the line"), context.Cause(w.ctx))
		}
	}
}
