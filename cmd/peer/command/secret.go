package command

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/quorate/quorate/internal/pki"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node"
)

func secretCommand(o Options) *cli.Command {
	return group(&cli.Command{
		Name:  "secret",
		Usage: "generate or rotate the cluster secret",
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
		Usage: "rotate the secret of all paired machines, without downtime",
		Description: "The change has three rounds. No node restarts.\n" +
			"Locks stay held. If the command is interrupted, the machines keep working together:\n" +
			"run the command again, on any of them. A machine that is left out keeps its data, and\n" +
			"can join again with a code from invite. For machines with a secret file, see the key\n" +
			"also_trust.",
		Flags: []cli.Flag{
			&cli.StringSliceFlag{Name: "without", Usage: "the machine with this `NAME` or ID does not get the new secret; use this if it is off or stolen"},
			&cli.BoolFlag{
				Name:               "by-code",
				Usage:              "after a leak: send the new secret to nobody, and print a code to type on each other machine",
				DisableDefaultText: true,
			},
			outputFlag("table", "json", "yaml"), timeoutFlag("give up after `D`", 0), socketFlag(o),
		},
	}, runSecretChange))
}

func runSecretChange(c *call) error {
	opts := node.ChangeSecretOptions{ByCode: c.flags.Bool("by-code"), Progress: func(s node.SecretStep) {
		if s.Code == "" {
			c.logf("round %d of 3: %s", s.Round, printable(s.Text))
			return
		}
		c.logf("round %d of 3: on %s, within ten minutes: %s %s", s.Round, printable(strings.Join(s.Waiting, " or ")), c.commandText("accept"), s.Code)
		c.logf("if that machine is on another network: %s %s", c.commandText("accept"), problem.ShellQuote(s.Link))
	}}
	for _, names := range c.flags.StringSlice("without") {
		for name := range strings.SplitSeq(names, ",") {
			name = strings.TrimSpace(name)
			if name == "" {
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
	if _, ok := errors.AsType[*node.Error](err); ok {
		return err
	}
	if err != nil {
		return c.requestError(ctx, "change the secret", err)
	}
	return c.print(done, func(w io.Writer) {
		fmt.Fprintf(w, "the secret is now %s, on %s\n", done.Fingerprint, printable(strings.Join(done.Machines, ", ")))
		for _, name := range done.Without {
			fmt.Fprintf(w, "%s is excluded; to readmit it: %s here, and %s there; if it is lost: %s %s\n",
				printable(name), c.commandText("invite"), c.commandText("accept CODE"), c.commandText("member remove"), printable(problem.ShellQuote(name)))
		}
		for _, app := range done.Apps {
			fmt.Fprintf(w, "application %s needs a new certificate: see %s\n", app, c.commandText("app cert --help"))
		}
	})
}

// The systemd unit passes the file defaultAlsoTrust to the daemon as a credential. So the file can be
// readable by root only, like the file of the main secret.
const (
	defaultAlsoTrust    = "/etc/peer/also.secret"
	alsoTrustCredential = "also.secret"
)

// readAlsoTrustCredential returns systemd's copy of the file that also_trust names, if there is such a copy.
func (s *daemonConfig) readAlsoTrustCredential() (string, bool) {
	dir := os.Getenv("CREDENTIALS_DIRECTORY")
	if s.alsoTrustFile != defaultAlsoTrust || dir == "" {
		return "", false
	}
	text, err := readConfig(filepath.Join(dir, alsoTrustCredential))
	return string(text), err == nil && string(text) != noCredential
}

// alsoTrust returns the second secret, from the file that the key also_trust names.
func (s *daemonConfig) alsoTrust() node.Secret {
	if text, ok := s.readAlsoTrustCredential(); ok {
		return node.SecretText(text)
	}
	if s.alsoTrustFile == "" {
		return node.Secret{}
	}
	return node.SecretFile(s.alsoTrustFile)
}

// checkAlsoTrust reads the file that also_trust names, and prints which secrets the node would use.
func (c *call) checkAlsoTrust(s *daemonConfig) error {
	if s.alsoTrustFile == "" {
		return nil
	}
	also, err := s.AlsoTrust.Fingerprint()
	if errors.Is(err, fs.ErrNotExist) {
		return configError("also_trust names "+s.alsoTrustFile+", which does not exist", "also_trust is set in "+s.origins["also_trust"],
			"put the second secret there; if the secret rotation is over, remove also_trust")
	}
	if err != nil {
		return s.translateError(err)
	}
	active, err := s.Secret.Fingerprint()
	switch {
	case err != nil:
		return s.translateError(err)
	case active == also:
		c.logf("also_trust holds the same secret as secret_file, %s, so this node trusts no second secret; "+
			"in round 2 of a change, exchange the two files", active)
	default:
		c.logf("this node uses secret %s, and also trusts %s", active, also)
	}
	return nil
}

// secretsDiffer reports whether a secret rotation is under way: a node trusts two secrets, or
// two nodes present different secrets.
func secretsDiffer(all []node.MemberStatus) bool {
	return slices.ContainsFunc(all, func(m node.MemberStatus) bool {
		return m.AlsoTrusts != "" || (m.Shows != "" && slices.ContainsFunc(all, func(o node.MemberStatus) bool { return o.Shows != "" && o.Shows != m.Shows }))
	})
}

// secretsTable shows each node's progress in a secret rotation, and what may be done next.
func secretsTable(all []node.MemberStatus) string {
	var b strings.Builder
	t := newTable(&b)
	fmt.Fprintln(t, "NAME\tACTIVE SECRET\tALSO TRUSTS")
	for _, m := range all {
		active, also := m.Shows, orDash(m.AlsoTrusts)
		if active == "" {
			active, also = "unknown", "unknown"
		}
		fmt.Fprintf(t, "%s\t%s\t%s\n", displayName(m), active, also)
	}
	t.Flush()
	return b.String() + secretsAdvice(all) + "\n" +
		"on paired machines, peer secret change does all steps; if it was interrupted, run it again\n"
}

// secretsAdvice says whether a round of a secret rotation is complete, and what to do next. A
// node does not know which of its two secrets is the new one, so the advice covers both cases.
func secretsAdvice(all []node.MemberStatus) string {
	first, same := all[0], true
	var unknown []string
	for _, m := range all {
		if m.Shows == "" {
			unknown = append(unknown, displayName(m))
		}
		same = same && m.Shows == first.Shows && m.AlsoTrusts == first.AlsoTrusts
	}
	switch {
	case len(unknown) > 0:
		return "the secret is changing; before the next round see peer status on " + strings.Join(unknown, ", ")
	case same:
		return fmt.Sprintf("a round is complete: if %s is the new secret, exchange the two on each node; if it is the old one, drop also_trust",
			first.AlsoTrusts)
	}
	return "the secret is changing; begin the next round only when all rows are the same"
}
