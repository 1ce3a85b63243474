//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

// A quorateQueue has an embedded node with the default settings.
type quorateQueue struct {
	node  *node.Node
	queue *recipes.Queue[job]
	turn  int
	first bool // among the processes
}

func warnings() *slog.Logger {
	return slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))
}

func openQuorate(ctx context.Context, c workerConfig) (*quorateQueue, error) {
	config := node.Config{DataDir: c.Dir, Logger: warnings()}
	if c.Join != nil {
		config.Name, config.Cluster, config.BasePort = fmt.Sprint("box", c.Index), "jobs", c.Port+3*c.Index
		config.Join, config.Secret = c.Join, node.SecretText(c.Secret)
	}
	n, err := node.Start(ctx, config)
	if err != nil {
		return nil, err
	}
	return &quorateQueue{node: n, queue: recipes.NewQueue[job](n, "jobs"), first: c.Index == 0}, n.Ready(ctx)
}

func (q *quorateQueue) enqueue(ctx context.Context, j job) error {
	_, err := q.queue.Enqueue(ctx, j)
	return err
}

func (q *quorateQueue) enqueueAll(ctx context.Context, jobs []job) error {
	_, err := q.queue.EnqueueAll(ctx, jobs)
	return err
}

func (q *quorateQueue) consume(ctx context.Context, _ tuning, handle func()) (func() error, error) {
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan error, 1)
	go func() {
		done <- q.queue.Consume(ctx, 64, func(context.Context, *recipes.Delivery[job]) error { handle(); return nil })
	}()
	return func() error {
		cancel()
		if err := <-done; !errors.Is(err, context.Canceled) {
			return err
		}
		return nil
	}, nil
}

// empty moves on to a new queue. A process keeps the cache of the former one for a minute, so its next consumer would
// not have to load the jobs.
func (q *quorateQueue) empty(ctx context.Context) (err error) {
	if q.first {
		_, err = q.queue.Purge(ctx)
	}
	q.turn++
	q.queue = recipes.NewQueue[job](q.node, fmt.Sprint("jobs", q.turn))
	return err
}
