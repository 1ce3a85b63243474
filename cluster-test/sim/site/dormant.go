//go:build linux && amd64

package site

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/internal/plainkeys"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/schedule"
	"github.com/quorate/quorate/recipes/setting"
)

const leasedDormantKey = judge.Dormant + "/token"

// leaveDormant runs a program that leaves data of the recipes behind, before the first fault.
func (s *site) leaveDormant() {
	if s.has(cold) {
		return
	}
	s.visit("leave dormant data", func(ctx context.Context, c *recipes.Client) error {
		const name = judge.Dormant
		const century = 100 * 365 * 24 * time.Hour // no wrong clock makes the message so old
		queue := recipes.NewQueue[string](c, name)
		topic := recipes.NewTopic[string](c, name, recipes.TopicOptions{Keep: century})
		_, enqueue := queue.EnqueueAll(ctx, []string{"first", "second"})
		_, publish := topic.Publish(ctx, "message")
		_, set := setting.New(c, name, "").Set(ctx, "value")
		job, retain := queue.Enqueue(ctx, "cancelled", recipes.ItemOptions{Retain: 24 * time.Hour})
		_, expiring := plainkeys.Write{Key: leasedDormantKey, Value: "value", TTL: 30 * 24 * time.Hour}.Apply(ctx, c.Etcd())
		if err := errors.Join(retain, expiring, queue.Cancel(ctx, job.Ref)); err != nil {
			return err
		}

		// These two return when their context ends. They leave a position and a due time.
		briefly, cancel := context.WithTimeout(ctx, 200*time.Millisecond)
		defer cancel()
		go schedule.Run(briefly, c, name, schedule.Every(time.Hour), func(context.Context, *schedule.Job) error { return nil })
		topic.Subscribe(briefly, name, func(context.Context, *recipes.Message[string]) error { return nil })
		retire := recipes.NewQueue[string](c, "schedule/"+name).Pause(ctx) // or it would be reported as overdue
		return errors.Join(enqueue, publish, set, retire, queue.Pause(ctx), c.Semaphore(name, 1).SetLimit(ctx, 3))
	})
	s.readDormant()
}

// readDormant records the keys of that data. Of those on leases, only the long-lived ones count.
func (s *site) readDormant() {
	s.visit("read dormant data", func(ctx context.Context, c *recipes.Client) error {
		plain, leased := history.Op{Kind: judge.Dormant}, history.Op{Kind: judge.Dormant, Item: judge.Leased}
		prefixes := []string{leasedDormantKey}
		for _, kind := range []string{"queue", "topic", "set", "sched", "sem"} {
			prefixes = append(prefixes, "/quorate/v1/"+kind+"/"+judge.Dormant+"/")
		}
		for _, prefix := range prefixes {
			found, err := c.Etcd().Get(ctx, prefix, clientv3.WithPrefix())
			if err != nil {
				return err
			}
			for _, kv := range found.Kvs {
				o := &plain
				if prefix == leasedDormantKey || bytes.Contains(kv.Key, []byte("/outcome/")) {
					o = &leased
				} else if kv.Lease != 0 {
					continue
				}
				o.Items = append(o.Items, fmt.Sprintf("%s=%s", kv.Key, kv.Value))
				o.N = max(o.N, kv.ModRevision)
			}
		}
		s.rec.Note(plain)
		s.rec.Note(leased)
		return nil
	})
}

// visit runs a program on the first machine, until it succeeds.
func (s *site) visit(what string, program func(context.Context, *recipes.Client) error) {
	b := s.boxes()[0]
	s.until(what, func() error {
		return b.Run(func() error {
			ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
			defer cancel()
			c, err := node.Dial(ctx, b.cfg.Socket)
			if err != nil {
				return err
			}
			return errors.Join(program(ctx, c), c.Close(ctx))
		})
	})
}
