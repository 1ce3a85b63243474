package command

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/recipes"
)

func queueLimitCommand(o Options) *cli.Command {
	return command(&cli.Command{
		Name: "limit", Usage: "store, clear or print the limits that every consumer obeys", ArgsUsage: "NAME",
		Description: "The limits hold for all consumers together, also for those that run already. If a\n" +
			"consumer has a limit of its own, the lower one wins. A limit that is not given stays\n" +
			"as it is, and 0 clears it. Prints the limits, and warns of consumers that ignore them.",
		Flags: askFlags(o,
			&cli.IntFlag{Name: "at-once", Usage: "let all consumers together work on at most `N` items at a time", DefaultText: "unchanged"},
			&cli.Float64Flag{Name: "per-second", Usage: "let all consumers together begin at most `N` items per second", DefaultText: "unchanged"},
			&cli.BoolFlag{Name: "clear", Usage: "clear both limits", DisableDefaultText: true}),
	}, runQueueLimit)
}

func runQueueLimit(c *call) error {
	given := c.flags.IsSet("at-once") || c.flags.IsSet("per-second")
	if given && c.flags.Bool("clear") {
		return c.usage("both a limit and --clear are given", "give only one of them")
	}
	return c.withQueue("limit", func(ctx context.Context, q *values) error {
		i, err := q.Info(ctx)
		if err != nil {
			return err
		}
		if given || c.flags.Bool("clear") {
			if c.flags.IsSet("at-once") || !given {
				i.Limits.AtOnce = c.flags.Int("at-once")
			}
			if c.flags.IsSet("per-second") || !given {
				i.Limits.PerSecond = c.flags.Float64("per-second")
			}
			if err := q.SetLimits(ctx, i.Limits); err != nil {
				return err
			}
			if i, err = q.Info(ctx); err != nil {
				return err
			}
		}
		for _, k := range i.Consumers {
			if k.IgnoresLimits {
				c.note("warning: the consumer %s ignores a limit; see %s", plain(k.Owner), c.self("queue show "+problem.Name(i.Name)))
			}
		}
		return c.printf("%s\n", queueLimitsText(i.Limits, "no limit"))
	})
}

func queueLimitsText(l recipes.QueueLimits, none string) string {
	var parts []string
	if l.AtOnce > 0 {
		parts = append(parts, fmt.Sprintf("%d at once", l.AtOnce))
	}
	if l.PerSecond > 0 {
		parts = append(parts, strconv.FormatFloat(l.PerSecond, 'f', -1, 64)+" per second")
	}
	if parts == nil {
		return none
	}
	return strings.Join(parts, ", ")
}
