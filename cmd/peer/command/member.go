package command

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/quorate/quorate/node"
)

func memberCommand(o Options) *cli.Command {
	return group(&cli.Command{
		Name:  "member",
		Usage: "list and manage members, and see which may be switched off",
		Description: "To add or replace a machine, start it with the same configuration: it becomes a member\n" +
			"by itself. If the cluster needs no more members, the existing members serve the\n" +
			"machine. A voter that is silent for ten minutes loses its place to a node that has a\n" +
			"copy of the data.",
	},
		command(&cli.Command{
			Name: "ls", Usage: "list the members, and the other nodes",
			Description: "A member is safe to switch off if the cluster goes on without it.",
			Flags:       askFlags(o, outputFlag("table", "json", "yaml")),
		}, runMemberLs),
		command(&cli.Command{
			Name: "remove", Usage: "remove a member that is lost for good", ArgsUsage: "NAME",
			Description: "Seldom needed: after ten minutes of silence a member loses its place by itself, and a\n" +
				"machine that was wiped takes its old place at once. NAME is a name or an ID. A running\n" +
				"node is not removed: run leave there instead. Exits with 4 if there is no majority.",
			Flags: []cli.Flag{timeoutFlag("give up after `D`", changeTimeout), socketFlag(o)},
		}, runMemberRemove),
		command(&cli.Command{
			Name: "pause", Usage: "keep silent members while people work on machines",
			Description: "During the pause no member loses its place because it is silent. The pause applies to\n" +
				"the whole cluster, whichever node you ask. A new pause replaces the old one, and --for\n" +
				"0s ends it.",
			Flags: []cli.Flag{&cli.DurationFlag{Name: "for", Usage: "pause for `D`, up to 24h", Required: true}, timeoutFlag("give up after `D`", changeTimeout), socketFlag(o)},
		}, runMemberPause),
	)
}

func leaveCommand(o Options) *cli.Command {
	return command(&cli.Command{
		Name: "leave", Usage: "take this node out of its cluster",
		Description: "For a machine that is retired or replaced. First the node releases the locks and\n" +
			"leaderships of its program. A voter stays until another node has its vote. If no other\n" +
			"node can take it, leave waits 5 seconds for one that is starting, and then refuses.\n" +
			"The node stays out, even if it is started again, until you run join.",
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "force", Usage: "leave even if no other node takes its place: the cluster has one voter fewer then", DisableDefaultText: true},
			timeoutFlag("wait at most `D`; after that the node still leaves as soon as it can", changeTimeout), socketFlag(o),
		},
	}, func(c *call) error {
		return c.change("leave the cluster", func(ctx context.Context) error {
			return c.remote().Leave(ctx, node.LeaveOptions{Force: c.flags.Bool("force")})
		}, "this node has left its cluster; "+c.self("join")+" brings it back")
	})
}

func joinCommand(o Options) *cli.Command {
	return command(&cli.Command{
		Name: "join", Usage: "bring a node back that has left its cluster, or whose data is damaged",
		Description: "The cluster lets the node in like a new machine. To wait for that, use wait-ready\n" +
			"--quorum.\n\n" +
			"With --give-up-data the node gets a copy of the cluster's data. Its own data is\n" +
			"renamed and stays in its data directory. Use this for damaged data, or to move a node\n" +
			"from another cluster into this one. For a node that does not start, use reset.",
		Flags: append(askFlags(o), &cli.BoolFlag{Name: "give-up-data", Usage: "join without the data that the node has", DisableDefaultText: true}),
	}, func(c *call) error {
		if c.flags.Bool("give-up-data") {
			return c.change("join without its data", c.remote().GiveUpData, "this node asks to be let in, and keeps its old data aside")
		}
		return c.change("join the cluster", c.remote().Join, "this node asks to be let in")
	})
}

func runMemberRemove(c *call) error {
	name, err := c.name()
	if err != nil {
		return err
	}
	return c.change("remove "+quote(name), func(ctx context.Context) error { return c.remote().Remove(ctx, name) }, plain(name)+" is no longer a member")
}

func runMemberPause(c *call) error {
	d := c.flags.Duration("for")
	done := "silent members keep their place for " + d.String()
	if d == 0 {
		done = "the pause has ended"
	}
	return c.change("pause", func(ctx context.Context) error { return c.remote().Pause(ctx, d) }, done)
}

// change asks the node to change the members, and prints the result.
func (c *call) change(what string, do func(context.Context) error, done string) error {
	ctx, cancel, err := c.withTimeout()
	if err != nil {
		return err
	}
	defer cancel()
	var p *node.Error
	switch err := do(ctx); {
	case err == nil:
		c.note("%s", done)
		return nil
	case errors.As(err, &p) && p.Code == "socket", errors.Is(err, node.ErrMembers) && ctx.Err() == nil:
		return err
	default:
		return c.explain(ctx, what, err)
	}
}

func runMemberLs(c *call) error {
	s, err := c.status("list the members")
	if err != nil {
		return err
	}
	return c.print(s.Members, func(w io.Writer) { membersTable(w, s.Members) })
}

// membersTable prints the table of member ls.
func membersTable(w io.Writer, all []node.MemberStatus) {
	t := newTable(w)
	fmt.Fprintln(t, "NAME\tROLE\tADDRESS\tSTATE\tSAFE TO SWITCH OFF")
	for _, m := range all {
		name, safe := plain(called(m)), "yes"
		if m.Self {
			name += " (this)"
		}
		switch {
		case m.SafeToStop:
		case m.State == "": // a node of this version always sets State
			safe = "not known: the node that was asked runs an older version"
		default:
			safe = "no"
			if m.Needed != "" {
				safe += ": " + plain(m.Needed)
			}
		}
		fmt.Fprintln(t, strings.Join([]string{name, roleOf(m), orDash(m.Address), orDash(plain(m.State)), safe}, "\t"))
	}
	t.Flush()
}
