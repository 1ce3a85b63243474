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
		Description: "It has 256 bits from the system's random source, a prefix and a checksum. Anybody who\n" +
			"has it can join the cluster, so keep it in a file of mode 0600: run umask 077 before\n" +
			"you redirect it into one.",
	}, func(c *call) error {
		return c.printf("%s\n", pki.NewSecret().Text())
	}), command(&cli.Command{
		Name:  "change",
		Usage: "give all paired machines a new secret, while the cluster serves",
		Description: "Each node restarts three times, one after the other. Locks stay. If the command\n" +
			"is interrupted, the machines go on working together: run it again, on any of them.\n" +
			"A machine that is left out keeps its data, and a code lets it in again. For machines\n" +
			"with a secret file, see the key also_trust.",
		Flags: []cli.Flag{
			&cli.StringSliceFlag{Name: "without", Usage: "the machine with this `NAME` or ID does not get the new secret: it is off, or stolen"},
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
		c.note("if that is on another network: %s %s", c.self("accept"), problem.Word(s.Link))
	}}
	for _, names := range c.flags.StringSlice("without") {
		for name := range strings.SplitSeq(names, ",") {
			if name = strings.TrimSpace(name); name == "" {
				return c.usage("--without has an empty name", "an unset variable, perhaps")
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
				plain(name), c.self("invite"), c.self("accept"), c.self("member remove"), plain(problem.Word(name)))
		}
		for _, app := range done.Apps {
			fmt.Fprintf(w, "application %s needs a new certificate: see %s\n", app, c.self("app cert --help"))
		}
	})
}
