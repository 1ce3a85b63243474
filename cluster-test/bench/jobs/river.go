//go:build linux

package main

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/riverqueue/river"
	"github.com/riverqueue/river/riverdriver/riverpgxv5"
	"github.com/riverqueue/river/rivermigrate"
	"github.com/riverqueue/river/rivertype"
)

type riverQueue struct {
	pool     *pgxpool.Pool
	producer *river.Client[pgx.Tx] // with the default cooldown it sends few notifications, which would serialize the commits
}

func openRiver(ctx context.Context, c workerConfig) (*riverQueue, error) {
	pool, err := pgxpool.New(ctx, fmt.Sprintf("postgres://jobs@127.0.0.1:%d/postgres?sslmode=disable&pool_max_conns=8", c.Port))
	if err != nil {
		return nil, err
	}
	if c.Index == 0 {
		migrator, err := rivermigrate.New(riverpgxv5.New(pool), &rivermigrate.Config{Logger: warnings()})
		if err != nil {
			return nil, err
		}
		if _, err := migrator.Migrate(ctx, rivermigrate.DirectionUp, nil); err != nil {
			return nil, err
		}
	}
	producer, err := river.NewClient(riverpgxv5.New(pool), &river.Config{Logger: warnings()})
	return &riverQueue{pool, producer}, err
}

func (q *riverQueue) enqueue(ctx context.Context, j job) error {
	_, err := q.producer.Insert(ctx, j, nil)
	return err
}

// enqueueAll uses PostgreSQL's COPY.
func (q *riverQueue) enqueueAll(ctx context.Context, jobs []job) error {
	params := make([]river.InsertManyParams, len(jobs))
	for i, j := range jobs {
		params[i].Args = j
	}
	_, err := q.producer.InsertManyFast(ctx, params)
	return err
}

func (q *riverQueue) consume(ctx context.Context, t tuning, handle func()) (func() error, error) {
	c, handlers := &river.Config{Workers: river.NewWorkers(), Logger: warnings()}, 100
	switch t {
	case forThroughput: // the values of River's own benchmark
		c.FetchCooldown, c.FetchPollInterval, handlers = 2*time.Millisecond, 20*time.Millisecond, 2000
	case forRecovery: // Quorate's TTL in place of an hour; no job may run longer then
		c.JobTimeout, c.RescueStuckJobsAfter, c.RetryPolicy = 10*time.Second, 10*time.Second, retryAtOnce{}
	}
	c.Queues = map[string]river.QueueConfig{river.QueueDefault: {MaxWorkers: handlers}}
	river.AddWorker(c.Workers, river.WorkFunc(func(context.Context, *river.Job[job]) error { handle(); return nil }))
	client, err := river.NewClient(riverpgxv5.New(q.pool), c)
	if err != nil {
		return nil, err
	}
	return func() error { return client.Stop(ctx) }, client.Start(ctx)
}

type retryAtOnce struct{}

func (retryAtOnce) NextRetry(*rivertype.JobRow) time.Time { return time.Now() }

func (q *riverQueue) empty(ctx context.Context) error {
	_, err := q.pool.Exec(ctx, "TRUNCATE river_job")
	return err
}
