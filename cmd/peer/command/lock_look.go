package command

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/kinds"
	"github.com/quorate/quorate/recipes"
)

// lockNoun defines how locks are shown.
var lockNoun = noun[recipes.LockInfo]{
	name:  "lock",
	about: "locks that somebody holds",
	heads: []string{"NAME", "HOLDER", "FENCE", "SINCE", "WAITING"},
	cells: func(l recipes.LockInfo, now time.Time) []string {
		first := l.Holders[0]
		holder := owner(first)
		if more := len(l.Holders) - 1; more > 0 {
			holder += fmt.Sprintf(" and %d more", more)
		}
		return []string{plain(l.Name), holder, strconv.FormatInt(first.Fence, 10), since(first.Since, now), strconv.Itoa(len(l.Waiters))}
	},
	text:  lockText,
	list:  kinds.Locks.List,
	get:   kinds.Locks.Get,
	watch: kinds.Locks.Watch,
}

func lockText(l recipes.LockInfo, now time.Time) string {
	if len(l.Holders) == 0 {
		return plain(l.Name) + " is free"
	}
	var b strings.Builder
	fmt.Fprintf(&b, "%s is held by %s (fence %d)", plain(l.Name), owner(l.Holders[0]), l.Holders[0].Fence)
	if n := len(l.Holders) - 1; n > 0 {
		fmt.Fprintf(&b, " and %d more", n)
	}
	if n := len(l.Waiters); n > 0 {
		fmt.Fprintf(&b, ", %d waiting", n)
	}
	contenderTable(&b, l.Holders, l.Waiters, now)
	return b.String()
}

// contenderTable writes a table to b, with one row for each holder and each waiter.
func contenderTable(b *strings.Builder, holders, waiters []recipes.Contender, now time.Time) {
	if len(holders)+len(waiters) == 0 {
		return
	}
	b.WriteString("\n\n")
	t := newTable(b)
	fmt.Fprint(t, "\tOWNER\tFENCE\tIN LINE FOR\tKEY")
	row := func(what string, c recipes.Contender) {
		switch {
		case c.Shared:
			what += ", shared"
		case c.Weight > 1:
			what += fmt.Sprintf(" %d", c.Weight)
		}
		fmt.Fprintf(t, "\n%s\t%s\t%d\t%s\t%s", what, owner(c), c.Fence, since(c.Since, now), plain(c.Key))
	}
	for _, c := range holders {
		row("holds", c)
	}
	for _, c := range waiters {
		row("waits", c)
	}
	t.Flush()
}

// breakCommand returns the subcommand break for locks or semaphores. It calls the function do to
// evict the holder that has a given fence. The function all returns the holders and waiters.
func breakCommand[T any](o Options, n noun[T], all func(T) []recipes.Contender, do func(ctx context.Context, c *recipes.Client, name string, fence int64) error) *cli.Command {
	return command(&cli.Command{
		Name: "break", Usage: "take a " + n.name + " away from its holder", ArgsUsage: "NAME FENCE",
		Description: "Use this for a holder that hangs. First make sure that the holder can do no more harm.\n" +
			"The holder is told at once that it no longer holds NAME, and the next waiter takes\n" +
			"over. FENCE is the number that show prints. A waiter's fence sends that waiter to the\n" +
			"end of the line. If nobody has FENCE, nothing happens, and the exit code is 3.",
		Flags: askFlags(o),
	}, func(c *call) error {
		name, err := c.name()
		if err != nil {
			return err
		}
		fence, err := strconv.ParseInt(c.arg(1), 10, 64)
		if err != nil || fence < 1 {
			return c.usage("FENCE is "+quote(c.arg(1)), "it must be the number that "+c.self(n.name+" show")+" prints")
		}
		return c.withClient("break the "+n.name+" "+quote(name), func(ctx context.Context, client *recipes.Client) error {
			info, err := n.get(ctx, client, name)
			if err != nil {
				return err
			}
			if !slices.ContainsFunc(all(info), func(c recipes.Contender) bool { return c.Fence == fence }) {
				return failure(codeFalse, fmt.Sprintf("nobody has fence %d of the %s %s", fence, n.name, quote(name)),
					"perhaps it was released or lost meanwhile", c.self(n.name+" show "+problem.Name(name))+" shows who holds it now")
			}
			return do(ctx, client, name, fence)
		})
	})
}
