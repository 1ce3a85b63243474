package command

import (
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node"
)

func takeOverCommand(o Options) *cli.Command {
	return command(&cli.Command{
		Name: "take-over", Usage: "continue without the other machines, after they are permanently lost",
		Description: "Without --lost the command changes nothing: it says what would happen, and what to\n" +
			"type next. With --lost you confirm that the named machines are switched off. If one of\n" +
			"them still runs, there will be two clusters with different data.\n\n" +
			"The node continues with its own data, and says how old that may be. If a lock was\n" +
			"held, the node serves no requests until that lock's TTL has passed. A lost machine\n" +
			"that returns joins automatically.\n\n" +
			"On a node that shows the problem taken-over, the command keeps this node's data, and\n" +
			"stops the machines that work with different data.",
		Flags: []cli.Flag{
			&cli.StringSliceFlag{Name: "lost", Usage: "the machine `NAME` is lost, and switched off; separate several names or IDs by commas"},
			outputFlag("table", "json", "yaml"), timeoutFlag("stop waiting after `D`; a take-over that has begun continues", 0), socketFlag(o),
		},
	}, runTakeOver)
}

func runTakeOver(c *call) error {
	var opts node.TakeOverOptions
	for _, names := range c.flags.StringSlice("lost") {
		for name := range strings.SplitSeq(names, ",") {
			if strings.TrimSpace(name) == "" {
				return c.usage("--lost has an empty name", "an unset variable may be the cause")
			}
			opts.Lost = append(opts.Lost, name)
		}
	}
	ctx, cancel, err := c.withTimeout()
	if err != nil {
		return err
	}
	defer cancel()
	did, err := c.remote().TakeOver(ctx, opts)
	var p *node.Error
	switch {
	case err != nil && ctx.Err() != nil && c.ctx.Err() == nil:
		return failure(codeFalse, "no answer within "+c.flags.Duration("timeout").String(), "a take-over that has begun goes on", "see whether the node serves: "+c.self("status"))
	case errors.As(err, &p):
		return err
	case err != nil:
		return c.explain(ctx, "take over", err)
	}
	return c.print(did, func(w io.Writer) {
		for i, text := range did.Text {
			if i > 0 {
				fmt.Fprintln(w)
			}
			fmt.Fprintln(w, wrapWords(text))
		}
		if !did.Done {
			fmt.Fprintf(w, "\n%s\n  %s --lost %s\n", wrapWords(`Nothing has changed yet. Type the next line only if you can say: "`+did.Confirm+`"`),
				c.self("take-over"), problem.Word(strings.Join(did.Lost, ",")))
		}
	})
}

// wrapWords breaks a paragraph into lines that fit a terminal.
func wrapWords(text string) string {
	const width = 79
	var lines []string
	for word := range strings.FieldsSeq(text) {
		if last := len(lines) - 1; last >= 0 && len(lines[last])+1+len(word) <= width {
			lines[last] += " " + word
		} else {
			lines = append(lines, word)
		}
	}
	return strings.Join(lines, "\n")
}
