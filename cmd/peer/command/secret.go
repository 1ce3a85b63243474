package command

import (
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/quorate/quorate/internal/pki"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node"
)

func secretCommand(o Options) *cli.Command {
	return group(&cli.Command{
		Name:  "secret",
		Usage: "the one secret that the members of a cluster share",
	}, command(&cli.Command{
		Name:  "new",
		Usage: "print a new secret",
		Description: "The secret consists of a prefix, 256 bits from the system's random source, and a\n" +
			"checksum. Anybody who has the secret can join the cluster, so keep it in a file with\n" +
			"mode 0600: run umask 077 before you redirect the output into a file.",
	}, func(c *call) error {
		return c.printf("%s\n", pki.NewSecret().Text())
	}), command(&cli.Command{
		Name:  "change",
		Usage: "give all paired machines a new secret, while the cluster keeps running",
		Description: "The change has three rounds. No node restarts.\n" +
			"Locks stay held. If the command is interrupted, the machines keep working together:\n" +
			"run the command again, on any of them. A machine that is left out keeps its data, and\n" +
			"can join again with a code from invite. For machines with a secret file, see the key\n" +
			"also_trust.",
		Flags: []cli.Flag{
			&cli.StringSliceFlag{Name: "without", Usage: "the machine with this `NAME` or ID does not get the new secret; use this if it is off or stolen"},
			&cli.BoolFlag{Name: "by-code", Usage: "after a leak: send the new secret to nobody, and print a code to type on each other machine", DisableDefaultText: true},
			outputFlag("table", "json", "yaml"), timeoutFlag("give up after `D`", 0), socketFlag(o),
		},
	}, runSecretChange))
}

func runSecretChange(c *call) error {
	opts := node.ChangeSecretOptions{ByCode: c.flags.Bool("by-code"), Progress: func(s node.SecretStep) {
		if s.Code == "" {
			c.note("round %d of 3: %s", s.Round, plain(s.Text))
			return
		}
		c.note("round %d of 3: on %s, within ten minutes: %s %s", s.Round, plain(strings.Join(s.Waiting, " or ")), c.self("accept"), s.Code)
		c.note("if that machine is on another network: %s %s", c.self("accept"), problem.Word(s.Link))
	}}
	for _, names := range c.flags.StringSlice("without") {
		for name := range strings.SplitSeq(names, ",") {
			if name = strings.TrimSpace(name); name == "" {
				return c.usage("--without has an empty name", "an unset variable may be the cause")
			}
			opts.Without = append(opts.Without, name)
		}
	}
	ctx, cancel, err := c.withTimeout()
	if err != nil {
		return err
	}
	defer cancel()
	done, err := c.remote().ChangeSecret(ctx, opts)
	if p := (*node.Error)(nil); errors.As(err, &p) {
		return err
	}
	if err != nil {
		return c.explain(ctx, "change the secret", err)
	}
	return c.print(done, func(w io.Writer) {
		fmt.Fprintf(w, "the secret is now %s, on %s\n", done.Fingerprint, plain(strings.Join(done.Machines, ", ")))
		for _, name := range done.Without {
			fmt.Fprintf(w, "%s is cut off; to let it in again: %s here, and %s there; if it is lost: %s %s\n",
				plain(name), c.self("invite"), c.self("accept CODE"), c.self("member remove"), plain(problem.Word(name)))
		}
		for _, app := range done.Apps {
			fmt.Fprintf(w, "application %s needs a new certificate: see %s\n", app, c.self("app cert --help"))
		}
	})
}
