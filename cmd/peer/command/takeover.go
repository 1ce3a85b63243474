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
		Name: "take-over", Usage: "go on alone, after the other machines are lost for good",
		Description: "Without --lost it changes nothing: it says what would happen, and what to type next.\n" +
			"With --lost you give your word that those machines are switched off. If one still\n" +
			"runs, there are two clusters with different data.\n\n" +
			"The node goes on with its data, which may lack the last writes. If a lock was held, it\n" +
			"serves nothing for that lock's TTL. A lost machine that returns joins by itself.\n\n" +
			"On a node that shows the problem taken-over, it keeps this node's data, and stops\n" +
			"the other side.",
		Flags: []cli.Flag{
			&cli.StringSliceFlag{Name: "lost", Usage: "the machine `NAME` is lost, and switched off; separate several names or IDs by commas"},
			outputFlag("table", "json", "yaml"), timeoutFlag("give up after `D`; a take-over that has begun goes on", 0), socketFlag(o),
		},
	}, runTakeOver)
}

func runTakeOver(c *call) error {
	var opts node.TakeOverOptions
	for _, names := range c.flags.StringSlice("lost") {
		for name := range strings.SplitSeq(names, ",") {
			if strings.TrimSpace(name) == "" {
				return c.usage("--lost has an empty name", "an unset variable, perhaps")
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
