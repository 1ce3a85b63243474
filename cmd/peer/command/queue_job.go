package command

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/urfave/cli/v2"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/recipes"
)

// Exit codes of queue wait, queue cancel and queue enqueue --wait.
const (
	codeJobDead      = 6
	codeJobCancelled = 7
	codeJobUnknown   = 8
)

// waitRetention is the default of --retain with --wait. It lets the waiter outlast a failover.
const waitRetention = 10 * time.Minute

const refHelp = "REF is what enqueue printed. An ID given with --id works for ten minutes, and after that\n" +
	"names the newest job with that ID that is queued, a dead letter or retained. enqueue --ref\n" +
	"prints a REF that always names the same job, and is faster to find."

func queueLookupCommand(o Options) *cli.Command {
	return command(&cli.Command{
		Name: "lookup", Usage: "print the state of one job", ArgsUsage: "NAME REF",
		Description: "The state is ready, delayed, blocked, running, dead or not_found; with enqueue --retain\n" +
			"also done or cancelled. A running job also has its progress, if its handler reports any.\n" +
			"Exits with 3 if the job is not found.\n\n" + refHelp,
		Flags: requestFlags(o, outputFlag("table", "json", "yaml")),
	}, func(c *call) error {
		return c.withQueue("look up an item of", func(ctx context.Context, q *rawQueue) error {
			job, err := q.Lookup(ctx, parseID(c.arg(1)))
			if err != nil {
				return err
			}
			err = c.print(job, func(w io.Writer) { jobTable(w, job) })
			if err == nil && job.State == recipes.JobNotFound {
				return exit(codeFalse)
			}
			return err
		})
	})
}

func jobTable(w io.Writer, job recipes.JobInfo) {
	var heading, progress string
	if job.Progress != nil { // otherwise RESULT stays last, for scripts that read the rest of the line
		heading, progress = "\tPROGRESS", "\t"+printable(string(job.Progress))
	}
	t := newTable(w)
	fmt.Fprintln(t, "STATE\tATTEMPTS\tCONSUMER\tLAST ERROR\tRESULT"+heading)
	fmt.Fprintf(t, "%s\t%d\t%s\t%s\t%s%s\n",
		job.State, job.Attempt, orDash(printable(job.Owner)), orDash(printable(job.Why)), orDash(printable(string(job.Result))), progress)
	t.Flush()
}

func queueCancelCommand(o Options) *cli.Command {
	return command(&cli.Command{
		Name: "cancel", Usage: "cancel a job, even a running one, and all jobs that depend on it", ArgsUsage: "NAME REF",
		Description: "The job is never delivered again, and its handler is told to stop. Exits with 3 if it\n" +
			"has finished already. If its consumer has died, this command waits for that consumer's\n" +
			"TTL. It exits with 8 if the cancellation is unconfirmed at the timeout, and is safe to\n" +
			"repeat.\n\n" + refHelp,
		Flags: []cli.Flag{timeoutFlag("give up after `D`", 3*recipes.DefaultTTL), socketFlag(o)},
	}, func(c *call) error {
		return c.withQueue("cancel an item of", func(ctx context.Context, q *rawQueue) error { return q.Cancel(ctx, parseID(c.arg(1))) })
	})
}

func queueWaitCommand(o Options) *cli.Command {
	return command(&cli.Command{
		Name: "wait", Usage: "wait until a job has finished, and print its result", ArgsUsage: "NAME REF",
		Description: "Exits with 0 if the job is done, 3 at the timeout, 6 if it is a dead letter, 7 if it was\n" +
			"cancelled, and 8 if it is gone and its outcome is unknown. A job is known to be done\n" +
			"only if it was enqueued with --retain.\n\n" + refHelp,
		Flags: []cli.Flag{unquoteFlag(), timeoutFlag("exit with 3 after waiting for `D`; 0 means no limit", 0), socketFlag(o)},
	}, func(c *call) error {
		return c.withQueue("wait for an item of", func(ctx context.Context, q *rawQueue) error { return c.printOutcome(ctx, q, parseID(c.arg(1))) })
	})
}

// enqueueAndWait is queue enqueue --wait.
func (c *call) enqueueAndWait(value json.RawMessage, o recipes.ItemOptions) error {
	if o.Retain == 0 {
		o.Retain = waitRetention
	}
	return c.withQueue("enqueue into", func(ctx context.Context, q *rawQueue) error {
		receipt, err := q.Enqueue(ctx, value, o)
		if err != nil {
			return err
		}
		c.logf("waiting for item %s", receipt.Ref)
		if !c.flags.IsSet("timeout") { // its default is meant for the enqueue
			ctx = c.ctx
		}
		return c.printOutcome(ctx, q, receipt.Ref)
	})
}

// printOutcome waits for an item, and prints its result.
func (c *call) printOutcome(ctx context.Context, q *rawQueue, ref string) error {
	job, err := q.Wait(ctx, ref)
	switch {
	case errors.Is(err, recipes.ErrDead):
		return &codedError{codeJobDead, err}
	case errors.Is(err, recipes.ErrCancelled):
		return &codedError{codeJobCancelled, err}
	case errors.Is(err, recipes.ErrNoItem):
		return &codedError{codeJobUnknown, err}
	case errors.Is(err, context.DeadlineExceeded):
		code := codeFalse
		why := ""
		if errors.Is(err, recipes.ErrNoQuorum) {
			code = codeNoQuorum
			why = "the cluster has no quorum"
		}
		return failure(code, "item "+printable(ref)+" did not finish within "+c.flags.Duration("timeout").String(), why,
			"it is not cancelled; to keep waiting: "+c.commandText("queue wait "+problem.QuoteArg(c.arg(0))+" "+problem.ShellQuote(ref)))
	case err != nil || len(job.Result) == 0:
		return err
	}
	return c.printf("%s\n", strings.TrimSuffix(string(c.unquoted(job.Result)), "\n"))
}

func unquoteFlag() cli.Flag {
	return &cli.BoolFlag{Name: "text", Usage: "write a JSON string as plain text, without quotes and escapes", DisableDefaultText: true}
}

// unquoted returns the text of a JSON string if --text is set. Any other value stays JSON.
func (c *call) unquoted(value json.RawMessage) []byte {
	var text *string
	if c.flags.Bool("text") && json.Unmarshal(value, &text) == nil && text != nil {
		return []byte(*text)
	}
	return value
}

// A resultBuffer collects CMD's output for queue receive --result, and discards what can never fit.
type resultBuffer struct{ output []byte }

const maxResultOutput = recipes.MaxResultSize + len("\n")

func (b *resultBuffer) Write(p []byte) (int, error) {
	b.output = append(b.output, p[:min(len(p), maxResultOutput+1-len(b.output))]...)
	return len(p), nil
}

// attachOutput makes CMD's output the item's result, and returns why that is not possible.
func (c *call) attachOutput(d *recipes.Delivery[json.RawMessage], output []byte) error {
	switch {
	case len(output) == 0:
		return nil
	case len(output) > maxResultOutput:
		return failure(codeError, "the output of CMD is too large for a result", fmt.Sprintf("the limit is %d bytes", recipes.MaxResultSize),
			"write it to a file, and print the file's name")
	case !utf8.Valid(output): // the parser's error would quote it, and the reason for a dead letter is logged
		return failure(codeError, "the output of CMD is not UTF-8", "a result is JSON", "print it as base64")
	}
	result, err := c.valueParser("result").parse(strings.TrimSuffix(string(output), "\n"))
	if err != nil {
		return err
	}
	return d.SetResult(result)
}
