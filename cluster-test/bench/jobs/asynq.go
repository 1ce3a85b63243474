//go:build linux

package main

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/hibiken/asynq"
	"github.com/redis/go-redis/v9"

	"github.com/quorate/quorate/cluster-test/rig"
)

const pipelinedCalls = 500

type asynqQueue struct {
	redis  *redis.Client
	client *asynq.Client
	bulk   *asynq.Client // its commands are pipelined
}

func openAsynq(ctx context.Context, c workerConfig) *asynqQueue {
	options := redis.Options{Addr: fmt.Sprint("127.0.0.1:", c.Port), PoolSize: 256, ReadTimeout: time.Minute}
	direct, piped := redis.NewClient(new(options)), redis.NewClient(new(options))
	p := make(pipeline, pipelinedCalls)
	piped.AddHook(p)
	for range 2 { // one fills while the other waits for the server; both end with the process
		go p.run(ctx, direct)
	}
	return &asynqQueue{direct, asynq.NewClientFromRedisClient(direct), asynq.NewClientFromRedisClient(piped)}
}

func (q *asynqQueue) enqueue(ctx context.Context, j job) error { return enqueueTask(ctx, q.client, j) }

func enqueueTask(ctx context.Context, c *asynq.Client, j job) error {
	payload, _ := json.Marshal(j) // a number cannot fail
	_, err := c.EnqueueContext(ctx, asynq.NewTask(j.Kind(), payload))
	return err
}

// enqueueAll makes concurrent calls, since asynq has none for several jobs.
func (q *asynqQueue) enqueueAll(ctx context.Context, jobs []job) error {
	return rig.All(slices.Collect(slices.Chunk(jobs, max(len(jobs)/pipelinedCalls, 1))), func(part []job) error {
		for _, j := range part {
			if err := enqueueTask(ctx, q.bulk, j); err != nil {
				return err
			}
		}
		return nil
	})
}

func (q *asynqQueue) consume(_ context.Context, t tuning, handle func()) (func() error, error) {
	c, servers := asynq.Config{LogLevel: asynq.WarnLevel}, make([]*asynq.Server, 1)
	switch t {
	case forThroughput: // a Server fetches one job at a time, and each fetch waits for a sync
		c.Concurrency, c.TaskCheckInterval, servers = 16, 10*time.Millisecond, make([]*asynq.Server, 16)
	case forRecovery: // its leases and the interval of its recovery have no option
		c.TaskCheckInterval, c.DelayedTaskCheckInterval = 100*time.Millisecond, 100*time.Millisecond
		c.RetryDelayFunc = func(int, error, *asynq.Task) time.Duration { return 0 }
	}
	handler := asynq.HandlerFunc(func(_ context.Context, t *asynq.Task) error {
		handle()
		return json.Unmarshal(t.Payload(), new(job))
	})
	for i := range servers {
		servers[i] = asynq.NewServerFromRedisClient(q.redis, c)
		if err := servers[i].Start(handler); err != nil {
			return nil, err
		}
	}
	return func() error { return rig.All(servers, func(s *asynq.Server) error { s.Shutdown(); return nil }) }, nil
}

func (q *asynqQueue) empty(ctx context.Context) error { return q.redis.FlushAll(ctx).Err() }

// A pipeline is a redis.Hook that sends concurrent commands together.
type pipeline chan pipelinedCommand

type pipelinedCommand struct {
	redis.Cmder
	done chan struct{}
}

func (pipeline) DialHook(next redis.DialHook) redis.DialHook { return next }

func (pipeline) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return next
}

func (p pipeline) ProcessHook(redis.ProcessHook) redis.ProcessHook {
	return func(_ context.Context, cmd redis.Cmder) error {
		c := pipelinedCommand{cmd, make(chan struct{})}
		p <- c
		<-c.done
		return cmd.Err()
	}
}

func (p pipeline) run(ctx context.Context, r *redis.Client) {
	for first := range p {
		commands, pipe := []pipelinedCommand{first}, r.Pipeline()
		for more := true; more; {
			select {
			case c := <-p:
				commands = append(commands, c)
			default:
				more = false
			}
		}
		for _, c := range commands {
			pipe.Process(ctx, c.Cmder)
		}
		pipe.Exec(ctx) // each command has its own error
		for _, c := range commands {
			close(c.done)
		}
	}
}
