package command

import (
	"context"
	"encoding/json"
	"errors"
	"os/exec"
	"strconv"
	"syscall"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/quorate/quorate/internal/etcderr"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/reexec"
	"github.com/quorate/quorate/internal/space"
	"github.com/quorate/quorate/recipes"
)

func receiveCommand(o Options) *cli.Command {
	return command(&cli.Command{
		Name: "receive", Usage: "run a command on the next job", ArgsUsage: "NAME -- CMD [ARG…]",
		Description: "Waits for a job and runs CMD, with the job's value on stdin and its ID in\n" +
			"PEER_ITEM. The value is JSON with a final line break, so a text is in quotes unless\n" +
			"--text is set. A zero byte in the ID is written as %00.\n\n" +
			"PEER_FENCE is a number that grows with every delivery. If CMD exits with 0, the job is\n" +
			"done. Otherwise it has failed, and is retried later. Exits with CMD's code, or with 3 if\n" +
			"no job came in time.\n\n" +
			"With --result, CMD's stdout is the job's result, for queue wait. It is stored as a string\n" +
			"if it is not JSON, or with --text. Output over 64 KiB makes the job a dead letter.\n\n" +
			"The job is done only when all processes that CMD started have exited; daemons do not\n" +
			"count. If this process is about to lose its lease, CMD and all processes that it\n" +
			"started get TERM and then KILL, before another consumer can get the job. The same\n" +
			"happens if this process is killed or suspended. When this process is asked to stop,\n" +
			"those processes get TERM, and KILL five seconds later.\n\n" +
			"--at-once and --per-second limit all consumers of the queue together. Give every\n" +
			"consumer the same values. Each consumer has an equal share of the limit, even while it\n" +
			"is idle. --at-once is exact, but --per-second can be exceeded while consumers come and\n" +
			"go. With --per-second, a consumer takes its first job after a second; a limit below 1\n" +
			"needs --loop. queue limit stores limits that bind every consumer.",
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "loop", Usage: "handle job after job, until this command is stopped", DisableDefaultText: true},
			&cli.IntFlag{Name: "at-once", Usage: "let all consumers together work on at most `N` jobs at a time", DefaultText: "no limit"},
			&cli.Float64Flag{Name: "per-second", Usage: "let all consumers together begin at most `N` jobs per second", DefaultText: "no limit"},
			&cli.DurationFlag{Name: "time-limit", Usage: "stop CMD after `D`, and count the job as failed", DefaultText: "no limit"},
			&cli.IntFlag{Name: "max-dead", Usage: "keep the latest `N` dead letters, and those that jobs wait for", DefaultText: "all"},
			&cli.BoolFlag{Name: "result", Usage: "store CMD's stdout as the job's result", DisableDefaultText: true},
			unquoteFlag(),
			exactFlag(),
			timeoutFlag("exit with 3 after waiting for `D`; 0 means no limit", 0),
			ttlFlag("if this process dies, another consumer gets the job after `D` (at least 2s)"),
			socketFlag(o),
		},
	}, runReceive)
}

func runReceive(c *call) error {
	name, ttl, path, err := c.leaseArgs(recipes.MinTTL)
	if err != nil {
		return err
	}
	o := recipes.QueueOptions{
		TTL:       ttl,
		AtOnce:    c.flags.Int("at-once"),
		PerSecond: c.flags.Float64("per-second"),
		TimeLimit: c.flags.Duration("time-limit"),
		MaxDead:   c.flags.Int("max-dead"),
	}
	if o.PerSecond > 0 && o.PerSecond < 1 && !c.flags.Bool("loop") {
		return c.usage("--per-second below 1 needs --loop", "a new process does not know when work on the previous item began")
	}
	c.warnOfQueuePattern(name)
	defer reexec.ReapOrphans()()
	client, done, err := c.dial(c.ctx)
	if err != nil {
		return c.dialError(c.ctx, "receive from queue "+quote(name), err)
	}
	defer done()
	q := recipes.NewQueue[json.RawMessage](client, name, o)
	for {
		d, err := c.nextItem(q, name)
		if err != nil {
			return err
		}
		if err := c.handleItem(d, path, ttl); err != nil || !c.flags.Bool("loop") {
			return err
		}
	}
}

func (c *call) nextItem(q *rawQueue, name string) (*recipes.Delivery[json.RawMessage], error) {
	ctx, cancel, err := c.withTimeout()
	if err != nil {
		return nil, err
	}
	defer cancel()
	ds, err := q.Receive(ctx, 1)
	var p *problem.Error
	clusterFailed := errors.Is(err, recipes.ErrNoQuorum) || space.Cause(err) != nil || etcderr.Corrupt(err)
	switch {
	case err == nil:
		return ds[0], nil
	case errors.Is(err, recipes.ErrOption) && errors.As(err, &p):
		return nil, c.usage(p.What, p.Why)
	case clusterFailed, ctx.Err() == nil, c.ctx.Err() != nil:
		return nil, c.recipeError(err)
	}
	none := "no item in queue " + quote(name) + " within " + c.flags.Duration("timeout").String()
	infoCtx, cancelInfo := context.WithTimeout(c.ctx, 3*time.Second)
	defer cancelInfo()
	if i, err := q.Info(infoCtx); err == nil && i.Paused {
		return nil, failure(codeFalse, none, "the queue is paused", c.commandText("queue resume "+problem.QuoteArg(name)))
	}
	return nil, failure(codeFalse, none, "", "wait longer, or see "+c.commandText("queue show "+problem.QuoteArg(name)))
}

// handleItem runs CMD on one item, and marks the item as done or failed according to CMD's exit code. A
// non-nil result ends the command, even with --loop.
func (c *call) handleItem(d *recipes.Delivery[json.RawMessage], path string, ttl time.Duration) error {
	ctx := d.Context(c.ctx)
	env := []string{envItem + "=" + d.ID, envFence + "=" + strconv.FormatInt(d.Fence(), 10)}
	run := job{path: path, env: env, stdin: c.stdinOf(d.Value), deadline: d.Deadline, ttl: ttl}
	var result resultBuffer
	if c.flags.Bool("result") {
		run.stdout = &result
	}
	err := c.runJob(ctx, run)
	var exitErr *exec.ExitError
	switch {
	case err == nil:
		return c.complete(d, result.output)
	case ctx.Err() != nil, errors.Is(err, recipes.ErrLost):
		unsettled := c.settle(d, recipes.RetryAfter(0))
		if c.ctx.Err() == nil && c.flags.Bool("loop") {
			return unsettled // only this item is lost; continue with the next
		}
		return errors.Join(err, unsettled)
	case !errors.As(err, &exitErr):
		return errors.Join(err, c.settle(d, recipes.RetryAfter(0)))
	}
	if err := c.settle(d, err); err != nil || c.flags.Bool("loop") {
		return err
	}
	return exit(statusCode(exitErr.Sys().(syscall.WaitStatus)))
}

// complete acknowledges an item. If the output cannot be its result, a retry would not help, so it is rejected.
func (c *call) complete(d *recipes.Delivery[json.RawMessage], output []byte) error {
	invalid := c.attachOutput(d, output)
	if invalid == nil {
		return c.settle(d, nil)
	}
	err := c.settle(d, recipes.Reject(invalid.Error()))
	if c.flags.Bool("loop") {
		c.logf("item %s is rejected: %v", printable(d.ID), invalid)
		return err
	}
	return errors.Join(invalid, err)
}

func (c *call) settle(d *recipes.Delivery[json.RawMessage], result error) error {
	err := d.Settle(result)
	if errors.Is(err, recipes.ErrCancelled) {
		c.logf("item %s was cancelled", printable(d.ID))
		return nil
	}
	if errors.Is(err, recipes.ErrLost) {
		c.logf("item %s may be handled again: %v", printable(d.ID), err)
		return nil
	}
	return err
}
