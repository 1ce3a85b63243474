package fleet

import (
	"context"
	"errors"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/cluster-test/bench/figure"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/recipes"
)

const (
	backlogItems   = 50_000
	backlogQueue   = "backlog"
	failoverPeriod = 30 * time.Second // three TTLs, and more than any reload waits
)

// failover kills the leader under proxy nodes that each hold a lock and consume a large queue. Those that it served
// reload their caches. The queue keeps changing, so all of them notice the move at once.
func (b *Bench) failover(ctx context.Context, c *cluster) ([]figure.Row, error) {
	producer, err := c.clients(ctx, "producer", 1)
	if err != nil {
		return nil, err
	}
	if _, err := producer.ask(ctx, order{Do: "fill"}); err != nil {
		return nil, err
	}
	consumers, err := c.clients(ctx, "consumer", b.guests)
	if err != nil {
		return nil, err
	}
	if _, err := consumers.ask(ctx, order{Do: "consume"}); err != nil {
		return nil, err
	}
	leader, err := c.settled(ctx)
	if err != nil {
		return nil, err
	}
	if err := leader.Kill(); err != nil {
		return nil, err
	}
	produced, err := producer.ask(ctx, order{Do: "produce"})
	if err != nil {
		return nil, err
	}
	c.say("the slowest job after the failover took %v", produced.Took.Round(time.Millisecond))
	r, err := consumers.ask(ctx, order{Do: "losses"})
	return []figure.Row{r.Row}, err
}

func (c *child) fill(ctx context.Context) error {
	q := recipes.NewQueue[int](c.nodes[0], backlogQueue)
	for range backlogItems / 1000 {
		if _, err := q.EnqueueAll(ctx, make([]int, 1000), recipes.ItemOptions{Delay: 24 * time.Hour}); err != nil {
			return err
		}
	}
	return nil
}

// consume starts the consumers one after the other, and then lets each node take a lock.
func (c *child) consume(ctx context.Context) error {
	for i, n := range c.nodes {
		q := recipes.NewQueue[int](n, backlogQueue)
		go q.Consume(ctx, 1, func(context.Context, *recipes.Delivery[int]) error { return nil }) // until the process is killed
		err := until(ctx, "the consumer has joined", func() (bool, error) {
			claims, err := n.Etcd().Get(ctx, "/quorate/v1/queue/"+backlogQueue+"/q/c/", clientv3.WithPrefix(), clientv3.WithCountOnly())
			return err == nil && claims.Count > int64(i), err
		})
		if err != nil {
			return err
		}
	}
	for i, n := range c.nodes {
		held, err := n.Mutex(fmt.Sprint("lock-", i)).Lock(ctx)
		if err != nil {
			return err
		}
		c.locks = append(c.locks, held)
	}
	return nil
}

// produce runs one job after the other, and returns the longest time that one took.
func (c *child) produce(ctx context.Context) (slowest time.Duration, err error) {
	q := recipes.NewQueue[int](c.nodes[0], backlogQueue)
	for end := time.Now().Add(failoverPeriod); time.Now().Before(end); wait.Sleep(ctx, 200*time.Millisecond) {
		began := time.Now()
		job, err := q.Enqueue(ctx, 1, recipes.ItemOptions{Retain: time.Minute})
		if err == nil {
			_, err = q.Wait(ctx, job.Ref)
		}
		if err != nil && !errors.Is(err, recipes.ErrUnknownOutcome) {
			return 0, err
		}
		slowest = max(slowest, time.Since(began))
	}
	return slowest, nil
}

func (c *child) countLosses() figure.Row {
	lost := 0
	for _, held := range c.locks {
		if held.Err() != nil {
			lost++
		}
	}
	name := fmt.Sprintf("locks lost in a failover, by %d proxy nodes that consume a queue of %d items", len(c.locks), backlogItems)
	return figure.AtMost(name, float64(lost), "locks", 0, "")
}
