package command

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/quorate/quorate/cmd/peer/internal/cmdline"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/recipes"
)

// A call is one running command. It holds the command's flags, and the parts of the command line
// that urfave/cli does not see.
type call struct {
	flags   *cli.Context
	ctx     context.Context
	app     *cli.App
	line    line
	signals *relay
	lost    bool // a lock was lost or the cluster does not answer; see lostTimeout
}

// arg returns the argument at index i, or "" if there is none.
func (c *call) arg(i int) string {
	if i < len(c.line.Operands) {
		return c.line.Operands[i]
	}
	return ""
}

type callKey struct{}

// command sets run as the action of c, and marks c as ours, so that package cmdline parses its
// command line.
func command(c *cli.Command, run func(*call) error) *cli.Command {
	c.HideHelpCommand = true
	c.Flags = append(timeFlags(c.Flags), cmdline.Mark{})
	c.OnUsageError = libraryUsage
	c.Action = func(lib *cli.Context) error {
		in, ok := lib.Context.Value(callKey{}).(*call)
		if !ok {
			return failure(1, lib.App.Name+" runs this command without command.Run",
				"urfave/cli alone loses flags that follow arguments, and mistakes some names for commands",
				"in the program's main function, call command.Run(ctx, app, os.Args) in place of app.Run")
		}
		return run(&call{flags: lib, ctx: lib.Context, app: lib.App, line: in.line, signals: in.signals})
	}
	return c
}

// commandWithSubcommands is like command, for a command that has both an action and subcommands.
func commandWithSubcommands(c *cli.Command, run func(*call) error, commands ...*cli.Command) *cli.Command {
	c = command(c, run)
	c.Flags[len(c.Flags)-1] = cmdline.Mark{Acts: true}
	c.Subcommands = commands
	return c
}

// group is like command, for a command that has subcommands but no action.
func group(c *cli.Command, commands ...*cli.Command) *cli.Command {
	c.HideHelpCommand = true
	c.Flags = append(c.Flags, cmdline.Mark{})
	c.Subcommands = commands
	return c
}

// name returns the first argument, NAME. An empty NAME is a usage error.
func (c *call) name() (string, error) {
	if c.arg(0) == "" {
		return "", c.usage("NAME is empty", "an unset variable may be the cause")
	}
	return c.arg(0), nil
}

// A noun describes how to show one kind of recipe, such as locks. All nouns have the same
// subcommands ls, show and watch. T is the type that describes one object, such as
// recipes.LockInfo. -o json prints T for other programs, so T's JSON field names must not change.
type noun[T any] struct {
	name  string // the singular: "lock"
	about string // what ls lists: "held locks"

	heads []string                          // the column headings for ls
	cells func(t T, now time.Time) []string // one row for ls
	// text describes one object in human-readable form, without a final newline. The first line is a
	// summary, and watch prints only that line.
	text func(t T, now time.Time) string

	// These functions come from the table in package kinds.
	list  func(context.Context, *recipes.Client) ([]T, error)
	get   func(ctx context.Context, c *recipes.Client, name string) (T, error)
	watch func(ctx context.Context, c *recipes.Client, name string) iter.Seq2[T, error]

	// stale is the noun for --stale, which answers without a majority too. It may be nil.
	stale *noun[T]
}

// commands returns the subcommands ls, show and watch.
func (n noun[T]) commands(o Options) []*cli.Command {
	formats := func() cli.Flag { return outputFlag("table", "json", "yaml") }
	asking := func() []cli.Flag {
		if n.stale == nil {
			return askFlags(o, formats())
		}
		return askFlags(o, formats(), &cli.BoolFlag{Name: "stale", Usage: "without quorum, show this node's cached state, marked as stale", DisableDefaultText: true})
	}
	return []*cli.Command{
		command(&cli.Command{
			Name: "ls", Usage: "list the " + n.about,
			Flags: asking(),
		}, n.runLs),
		command(&cli.Command{
			Name: "show", Usage: "show one " + n.name, ArgsUsage: "NAME",
			Flags: asking(),
		}, n.runShow),
		command(&cli.Command{
			Name: "watch", Usage: "show one " + n.name + " now and after each change", ArgsUsage: "NAME",
			Description: "Runs until it is stopped. If changes come quickly, it may show only the latest change.\n" +
				"With -o json it prints one object per line.",
			Flags: []cli.Flag{formats(), socketFlag(o)},
		}, cancelOnClosedPipe(n.runWatch)),
	}
}

// read calls do with the noun n, or with n.stale if --stale is set. An error suggests --stale if that flag would help.
func (n noun[T]) read(c *call, what string, do func(context.Context, *recipes.Client, noun[T]) error) error {
	if n.stale != nil && c.flags.Bool("stale") {
		n.list = n.stale.list
		n.get = n.stale.get
		n.stale = nil
	}
	err := c.withClient(what, func(ctx context.Context, client *recipes.Client) error { return do(ctx, client, n) })
	if p := (*problem.Error)(nil); n.stale != nil && codeOf(err) == codeNoQuorum && errors.As(err, &p) {
		return failure(codeNoQuorum, p.What, p.Why, "add --stale to read this node's cached state, or "+p.Do)
	}
	return err
}

func (n noun[T]) runLs(c *call) error {
	return n.read(c, "list the "+n.about, func(ctx context.Context, client *recipes.Client, n noun[T]) error {
		all, err := n.list(ctx, client)
		if err != nil {
			return err
		}
		return c.print(all, func(w io.Writer) { n.table(w, all, time.Now()) })
	})
}

// table prints one row for each object, and nothing if there are no objects.
func (n noun[T]) table(w io.Writer, all []T, now time.Time) {
	if len(all) == 0 {
		return
	}
	t := newTable(w)
	fmt.Fprintln(t, strings.Join(n.heads, "\t"))
	for _, one := range all {
		fmt.Fprintln(t, strings.Join(n.cells(one, now), "\t"))
	}
	t.Flush()
}

func (n noun[T]) runShow(c *call) error {
	name, err := c.name()
	if err != nil {
		return err
	}
	c.noteWildcard(name, "ls lists all")
	return n.read(c, "show the "+n.name+" "+quote(name), func(ctx context.Context, client *recipes.Client, n noun[T]) error {
		one, err := n.get(ctx, client, name)
		if err != nil {
			return err
		}
		return c.print(one, func(w io.Writer) {
			fmt.Fprintln(w, n.text(one, time.Now()))
			c.showHung(ctx, w, strings.TrimPrefix(n.name, "name of "), name)
		})
	})
}

func (n noun[T]) runWatch(c *call) error {
	name, err := c.name()
	if err != nil {
		return err
	}
	c.noteWildcard(name, "ls lists all")
	client, done, err := c.dial(c.ctx)
	if err != nil {
		return err
	}
	defer done()
	for one, err := range n.watch(c.ctx, client, name) {
		if err != nil {
			return err
		}
		if err := c.printNext(one, func(now time.Time) string { return n.text(one, now) }); err != nil {
			return err
		}
	}
	return nil
}
