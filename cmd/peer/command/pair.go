package command

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node"
)

func inviteCommand(o Options) *cli.Command {
	return command(&cli.Command{
		Name: "invite", Usage: "print a code with which another machine joins this one",
		Description: "Use this for nodes that do not have the key join in their configuration. The code\n" +
			"works once, and for ten minutes. Five wrong guesses cancel it. Anyone who has the code\n" +
			"can get all data. The first invitation opens the ports 4780 to 4782. With two\n" +
			"machines, one votes and the other is a learner. With three machines, all\n" +
			"of them vote.",
		Flags: []cli.Flag{outputFlag("table", "json", "yaml"), timeoutFlag("give up after `D`", changeTimeout), socketFlag(o)},
	}, runInvite)
}

func acceptCommand(o Options) *cli.Command {
	return command(&cli.Command{
		Name: "accept", Usage: "join the machine on which invite has printed a code", ArgsUsage: "CODE [PART] [PART]",
		Description: "CODE is enough to find the other machine on the same network. From another network,\n" +
			"use the link that invite prints. Case and dashes do not matter, and spaces may\n" +
			"separate the code's three groups. This node gets the other machine's data, and this\n" +
			"node's programs lose their locks. If this node already belongs to that cluster, it\n" +
			"gets only the secret. To wait until this node serves requests, use wait-ready\n" +
			"--quorum.",
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "give-up-data", Usage: "accept although this node has data; that data is retained on disk", DisableDefaultText: true},
			timeoutFlag("give up after `D`", changeTimeout), socketFlag(o),
		},
	}, runAccept)
}

func unpairCommand(o Options) *cli.Command {
	return command(&cli.Command{
		Name: "unpair", Usage: "turn a paired node back into a single node",
		Description: "A node that has accepted a code gets back the data that it had before. A node that has\n" +
			"invited others, and is now alone, keeps its data. If other members depend on this\n" +
			"node, run leave first.",
		Flags: []cli.Flag{timeoutFlag("give up after `D`", changeTimeout), socketFlag(o)},
	}, func(c *call) error {
		if err := c.pairingRequest("unpair", c.remote().Unpair); err != nil {
			return err
		}
		c.logf("this node now runs alone")
		return nil
	})
}

func runInvite(c *call) error {
	var i node.Invitation
	if err := c.pairingRequest("invite", func(ctx context.Context) (err error) {
		i, err = c.remote().Invite(ctx)
		return err
	}); err != nil {
		return err
	}
	if err := c.print(i, func(w io.Writer) { fmt.Fprintln(w, i.Code) }); err != nil {
		return err
	}
	if c.format() == "table" {
		c.logf("on the other machine, within ten minutes: %s %s", c.commandText("accept"), i.Code)
		c.logf("if that machine is on another network: %s %s", c.commandText("accept"), problem.ShellQuote(i.Link))
		if isLoopbackLink(i.Link) {
			c.logf("no other machine can reach that loopback address: check this machine's network first")
		}
	}
	return nil
}

// isLoopbackLink reports whether an invitation's link works only on this machine.
func isLoopbackLink(link string) bool {
	_, address, _ := strings.Cut(link, "@")
	at, err := netip.ParseAddrPort(address)
	return err == nil && at.Addr().IsLoopback()
}

func runAccept(c *call) error {
	code := strings.Join(c.line.Operands, " ")
	if strings.TrimSpace(code) == "" {
		return c.usage("CODE is empty", "an unset variable may be the cause")
	}
	var was, p node.Pairing
	if err := c.pairingRequest("accept the code", func(ctx context.Context) (err error) {
		if was, err = c.remote().Pairing(ctx); err != nil {
			return err
		}
		if err := c.remote().Accept(ctx, code, node.AcceptOptions{GiveUpData: c.flags.Bool("give-up-data")}); err != nil {
			return err
		}
		p, err = c.remote().Pairing(ctx)
		return err
	}); err != nil {
		return err
	}
	if p.Kept == was.Kept {
		c.logf("paired with %s; this node keeps its data", printable(p.With))
	} else {
		c.logf("paired with %s; its previous data is in %s", printable(p.With), printable(p.Kept))
	}
	return nil
}

// pairingRequest calls do, bounded by --timeout. what names the operation in errors.
func (c *call) pairingRequest(what string, do func(context.Context) error) error {
	ctx, cancel, err := c.withTimeout()
	if err != nil {
		return err
	}
	defer cancel()
	var p *node.Error
	if err = do(ctx); err == nil || (errors.As(err, &p) && ctx.Err() == nil) {
		return err
	}
	return c.requestError(ctx, what, err)
}
