package command

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"unicode/utf8"

	"github.com/urfave/cli/v2"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/recipes"
)

func queueCommand(o Options) *cli.Command {
	most := &cli.IntFlag{Name: "max", Usage: "print at most `N` items", Value: 20}
	simple := func(name, usage, takes string, do func(context.Context, *values, string) error) *cli.Command {
		return command(&cli.Command{Name: name, Usage: usage, ArgsUsage: takes, Flags: askFlags(o)}, func(c *call) error {
			return c.withQueue(name, func(ctx context.Context, q *values) error { return do(ctx, q, c.arg(1)) })
		})
	}
	return group(&cli.Command{
		Name:  "queue",
		Usage: "hand work from process to process",
		Description: "An item is handled at least once. It is delivered again if it failed, or if its\n" +
			"consumer died. After ten failures it becomes a dead letter, and is no longer\n" +
			"delivered.",
	}, append([]*cli.Command{
		command(&cli.Command{
			Name: "enqueue", Usage: "put an item into a queue", ArgsUsage: "NAME VALUE",
			Description: "VALUE is JSON. Anything else is stored as a string. If VALUE is -, each line of stdin\n" +
				"is an item. Prints the item's ID.\n\n" +
				"With --after, the item waits while any of the named items is still in the queue or is\n" +
				"a dead letter. --after takes at most 50 IDs, which enqueue must have printed for this\n" +
				"queue. Repeat --after, or separate the IDs by commas or line breaks.",
			Flags: askFlags(o,
				&cli.StringFlag{Name: "id", Usage: "enqueue nothing if `ID` was enqueued in the last ten minutes"},
				&cli.IntFlag{Name: "priority", Usage: "deliver items with the highest `N` first"},
				&cli.StringFlag{Name: "key", Usage: "deliver all items with this `KEY` in order"},
				&cli.StringSliceFlag{Name: "after", Usage: "deliver this item only when the item `ID` is done"},
				&cli.DurationFlag{Name: "delay", Usage: "deliver this item only after `D`"}),
		}, runEnqueue),
		receiveCommand(o),
		command(&cli.Command{
			Name: "peek", Usage: "print the next items and leave them where they are", ArgsUsage: "NAME",
			Flags: askFlags(o, most, outputFlag("table", "json", "yaml")),
		}, func(c *call) error {
			return c.printItems("look into", func(ctx context.Context, q *values) ([]recipes.Item[json.RawMessage], error) {
				return q.Peek(ctx, c.flags.Int("max"))
			})
		}),
		command(&cli.Command{
			Name: "len", Usage: "print how many items there are", ArgsUsage: "NAME",
			Description: "The count includes items that are delayed, waiting or being handled. It does not\n" +
				"include dead letters.", Flags: askFlags(o),
		}, func(c *call) error {
			return c.withQueue("count", func(ctx context.Context, q *values) error {
				n, err := q.Len(ctx)
				if err != nil {
					return err
				}
				return c.printf("%d\n", n)
			})
		}),
		simple("remove", "remove an item that is not being handled, and all items that wait for it", "NAME ID", func(ctx context.Context, q *values, id string) error { return q.Remove(ctx, id) }),
		simple("pause", "make all consumers stop taking items", "NAME", func(ctx context.Context, q *values, _ string) error { return q.Pause(ctx) }),
		simple("resume", "end a pause", "NAME", func(ctx context.Context, q *values, _ string) error { return q.Resume(ctx) }),
		group(&cli.Command{Name: "dead", Usage: "see and change the dead letters"},
			command(&cli.Command{
				Name: "ls", Usage: "print the latest dead letters", ArgsUsage: "NAME",
				Flags: askFlags(o, most, outputFlag("table", "json", "yaml")),
			}, func(c *call) error {
				return c.printItems("read the dead letters of", func(ctx context.Context, q *values) ([]recipes.Item[json.RawMessage], error) {
					return q.DeadLetters(ctx, c.flags.Int("max"))
				})
			}),
			simple("requeue", "put a dead letter back into the queue", "NAME ID", func(ctx context.Context, q *values, id string) error { return q.Requeue(ctx, id) }),
			simple("waive", "delete a dead letter, and release the items that wait for it", "NAME ID", func(ctx context.Context, q *values, id string) error { return q.Waive(ctx, id) }),
			simple("drop", "delete a dead letter, and all items that wait for it", "NAME ID", func(ctx context.Context, q *values, id string) error { return q.Drop(ctx, id) })),
	}, queueNoun.commands(o)...)...)
}

// values is a queue of raw JSON values, which is the type that the queue commands use.
type values = recipes.Queue[json.RawMessage]

// withQueue calls the function do on the queue that the command names.
func (c *call) withQueue(verb string, do func(context.Context, *values) error) error {
	name, err := c.name()
	if err != nil {
		return err
	}
	return c.withClient(verb+" queue "+quote(name), func(ctx context.Context, client *recipes.Client) error {
		err := do(ctx, recipes.NewQueue[json.RawMessage](client, name))
		var p *problem.Error
		switch {
		case !errors.As(err, &p):
			return err
		case errors.Is(err, recipes.ErrOption):
			return c.usage(p.What, p.Why)
		case errors.Is(err, recipes.ErrNoItem), errors.Is(err, recipes.ErrTaken):
			return failure(codeFalse, p.What, p.Why, c.self("queue show "+problem.Name(name))+" shows the queue's state")
		case errors.Is(err, recipes.ErrUnknownOutcome): // repeating the command could enqueue the item twice
			told := p.Problem
			told.Do = strings.Replace(told.Do, "an ItemOptions.ID", "--id", 1)
			why := c.explain(ctx, verb+" queue "+quote(name), err)
			if errors.As(why, &p) {
				told.Why = p.What + ": " + p.Why
			}
			return &coded{codeOf(why), &problem.Error{Problem: told, Err: err}}
		}
		return err
	})
}

func runEnqueue(c *call) error {
	o := recipes.ItemOptions{ID: c.flags.String("id"), Priority: c.flags.Int("priority"), Key: c.flags.String("key"), Delay: c.flags.Duration("delay")}
	for _, ids := range c.flags.StringSlice("after") {
		for id := range strings.SplitSeq(ids, "\n") { // enqueue prints one ID per line
			o.After = append(o.After, strings.TrimSpace(id))
		}
	}
	if c.arg(1) != "-" {
		v, err := valueOf(c.arg(1))
		if err != nil {
			return err
		}
		return c.withQueue("enqueue into", func(ctx context.Context, q *values) error {
			r, err := q.Enqueue(ctx, v, o)
			return c.printReceipts(r.ID != "", err, r)
		})
	}
	if _, err := c.name(); err != nil {
		return err
	}
	var vs []json.RawMessage // read all items first, so that a slow writer of stdin does not use up --timeout
	lines := bufio.NewScanner(c.app.Reader)
	lines.Buffer(nil, maxValue)
	for lines.Scan() {
		v, err := valueOf(lines.Text())
		if err != nil {
			return err
		}
		vs = append(vs, v)
	}
	if err := lines.Err(); errors.Is(err, bufio.ErrTooLong) {
		return failure(codeError, fmt.Sprintf("line %d is too large for an item, and nothing was enqueued", len(vs)+1), fmt.Sprintf("each line is an item, which may have at most %d bytes", maxValue),
			"keep it in a file, and enqueue its name")
	} else if err != nil {
		return fmt.Errorf("read items from stdin: %w", err)
	}
	return c.withQueue("enqueue into", func(ctx context.Context, q *values) error {
		rs, err := q.EnqueueAll(ctx, vs, o)
		return c.printReceipts(true, err, rs...)
	})
}

// valueOf converts a text to the JSON value of an item. It refuses text that is not UTF-8. JSON
// encoding would replace the invalid bytes, and so corrupt a file name, for example.
func valueOf(word string) (json.RawMessage, error) {
	if !utf8.ValidString(word) {
		return nil, failure(codeError, "the item "+quote(word[:min(len(word), 100)])+" is not UTF-8", "items are JSON, which allows only UTF-8", "convert it with iconv, or enqueue it as base64")
	}
	if json.Valid([]byte(word)) {
		return json.RawMessage(word), nil
	}
	b, err := json.Marshal(word)
	if err != nil {
		panic(fmt.Sprintf("encode a string: %v", err)) // cannot fail
	}
	return b, nil
}

func (c *call) printReceipts(some bool, err error, rs ...recipes.Receipt) error {
	for _, r := range rs {
		if !some {
			break
		}
		if r.Duplicate {
			c.note("%s was enqueued before", plain(r.ID))
		}
		if err := c.printf("%s\n", plain(r.ID)); err != nil {
			return err
		}
	}
	return err
}

func (c *call) printItems(verb string, read func(context.Context, *values) ([]recipes.Item[json.RawMessage], error)) error {
	return c.withQueue(verb, func(ctx context.Context, q *values) error {
		its, err := read(ctx, q)
		if err != nil {
			return err
		}
		return c.print(its, func(w io.Writer) { itemTable(w, its) })
	})
}
