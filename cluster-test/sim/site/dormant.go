//go:build linux && amd64

package site

import (
	"context"
	"errors"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/schedule"
	"github.com/quorate/quorate/recipes/setting"
)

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

		// These two return when their context ends. They leave a position and a due time.
		briefly, cancel := context.WithTimeout(ctx, 200*time.Millisecond)
		defer cancel()
		go schedule.Run(briefly, c, name, schedule.Every(time.Hour), func(context.Context, *schedule.Job) error { return nil })
		topic.Subscribe(briefly, name, func(context.Context, *recipes.Message[string]) error { return nil })
		return errors.Join(enqueue, publish, set, queue.Pause(ctx), c.Semaphore(name, 1).SetLimit(ctx, 3))
	})
	s.readDormant()
}

// readDormant records the keys of that data, other than those on leases.
func (s *site) readDormant() {
	s.visit("read dormant data", func(ctx context.Context, c *recipes.Client) error {
		o := history.Op{Kind: judge.Dormant}
		for _, kind := range []string{"queue", "topic", "set", "sched", "sem"} {
			found, err := c.Etcd().Get(ctx, "/quorate/v1/"+kind+"/"+judge.Dormant+"/", clientv3.WithPrefix())
			if err != nil {
				return err
			}
			for _, kv := range found.Kvs {
				if kv.Lease == 0 {
					o.Items = append(o.Items, fmt.Sprintf("%s=%s", kv.Key, kv.Value))
					o.N = max(o.N, kv.ModRevision)
				}
			}
		}
		s.rec.Note(o)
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
