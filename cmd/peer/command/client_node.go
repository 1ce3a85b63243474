package command

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/quorate/quorate/cmd/peer/internal/cmdline"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node"
)

// With --config, a command of peer needs no daemon: it starts a client node in its own process, and
// uses that node's sockets. Products that mount our commands do not get this flag, since they may
// have a --config of their own.

// clientTimeout is how long a command with --config looks for the cluster before it gives up.
const clientTimeout = 10 * time.Second

// withClientFlag gives --config to the commands that talk to a node. The flag is hidden in each
// command's help, since peer's top-level help describes it.
func withClientFlag(commands []*cli.Command) []*cli.Command {
	for _, c := range commands {
		withClientFlag(c.Subcommands)
		if c.Action == nil || cmdline.FlagOf(c.Flags, "socket") == nil || cmdline.FlagOf(c.Flags, "config") != nil {
			continue
		}
		c.Flags = append(c.Flags, &cli.StringFlag{Name: "config", Hidden: true, TakesFile: true})
		run := c.Action
		c.Action = func(cliCtx *cli.Context) error {
			in, ok := cliCtx.Context.Value(callKey{}).(*call)
			if !ok || !cliCtx.IsSet("config") {
				return run(cliCtx)
			}
			c := &call{flags: cliCtx, ctx: cliCtx.Context, app: cliCtx.App, line: in.line}
			return c.runAsClient(func() error { return run(cliCtx) })
		}
	}
	return commands
}

// runAsClient runs a command on a client node.
func (c *call) runAsClient(run func() error) error {
	if slices.ContainsFunc(c.line.Argv, func(w string) bool { return strings.HasPrefix(w, "--socket=") }) {
		return c.usage("--config is given together with --socket",
			"with --config the command connects to the cluster directly, and uses no node on this machine")
	}
	s, err := c.loadClientConfig()
	if err != nil {
		return err
	}
	n, err := node.Start(c.ctx, s.Config)
	if err != nil {
		return s.startError(err)
	}
	defer n.Close()
	if err := c.flags.Set("socket", n.Socket()); err != nil {
		return err
	}
	if err = c.awaitCluster(n); err == nil {
		err = run()
	}
	p, ok := errors.AsType[*problem.Error](err)
	if !ok {
		return err
	}
	rewritten := p.Problem // the advice must not name the socket, which disappears with this command
	rewritten.Do = strings.ReplaceAll(rewritten.Do, "--socket "+problem.ShellQuote(n.Socket()), "--config "+problem.ShellQuote(s.configFile))
	return &codedError{codeOf(err), &problem.Error{Problem: rewritten, Err: err}}
}

// loadClientConfig reads only those keys of the configuration file that say how to reach the cluster.
// The other keys are meant for the daemons, whose data directory and socket may be on this machine.
func (c *call) loadClientConfig() (*daemonConfig, error) {
	file := c.path("config")
	if file == "" {
		return nil, c.usage("--config is empty", "an unset variable may be the cause")
	}
	text, err := c.readConfig(file)
	if err != nil {
		return nil, c.unlessInterrupted(configError("the configuration "+file+" cannot be read", err.Error(),
			"make it readable for this user, or name another file with --config"))
	}
	s := &daemonConfig{origins: map[string]string{}, configFile: file}
	if err := s.readFile(file, text); err != nil {
		return nil, err
	}
	if err := s.readEnv(secretEnv()); err != nil {
		return nil, err
	}
	if len(s.Join) == 0 {
		return nil, configError("the configuration "+file+" has no join",
			"with --config the command needs the key join to find the cluster",
			"name the configuration of a cluster; for a single node, use --socket")
	}
	s.Config = node.Config{
		Client:    true,
		Cluster:   s.Cluster,
		Join:      s.Join,
		Voters:    s.Voters,
		BasePort:  s.BasePort,
		Ports:     s.Ports,
		TLS:       s.TLS,
		AlsoTrust: s.AlsoTrust,
		Apps:      c.clientApps(s.Apps),
		Logger:    slog.New(slog.DiscardHandler),
	}
	s.valueWarnings = slices.DeleteFunc(s.valueWarnings, func(r configWarning) bool { return r.path != "join" && r.path != "cluster" })
	if err := s.rejectSuspect(); err != nil {
		return nil, err
	}
	return s, s.resolveSecret()
}

// secretEnv returns the only two environment variables that override the file. Both name secret
// files, because a client machine, such as a laptop, may keep the secret at a different path than
// the daemons do.
func secretEnv() []string {
	const name = envPrefix + "SECRET_FILE"
	const also = envPrefix + "ALSO_TRUST"
	return []string{name + "=" + os.Getenv(name), also + "=" + os.Getenv(also)}
}

// awaitCluster waits until members serve the client node n. The commands status, page and
// wait-ready run even if no member serves n, since their job is to report what is wrong.
func (c *call) awaitCluster(n *node.Node) error {
	maxWait := clientTimeout
	if d := c.flags.Duration("timeout"); d > 0 {
		maxWait = min(maxWait, d)
	}
	diagnoses := slices.Contains([]string{"status", "page", "wait-ready"}, c.line.Last().Name)
	for deadline := time.Now().Add(maxWait); ; {
		ctx, cancel := context.WithTimeout(c.ctx, 100*time.Millisecond)
		err := n.Ready(ctx)
		cancel()
		if err == nil || c.ctx.Err() != nil {
			return err
		}
		problems := slices.DeleteFunc(n.Status().Problems, func(p node.Problem) bool {
			return p.Code == "client-listed" || problem.Is(p.Code, problem.Advisory)
		})
		switch late := time.Now().After(deadline); {
		case diagnoses && (late || len(problems) > 0):
			return nil
		case len(problems) > 0 && problems[0].Code == "client-refused":
			return &codedError{codeConfig, &problem.Error{Problem: problems[0]}}
		case late && len(problems) > 0:
			return &codedError{codeNoQuorum, &problem.Error{Problem: problems[0]}}
		case late:
			return failure(codeNoQuorum, "the cluster did not respond within "+maxWait.String(),
				err.Error(),
				"see "+c.commandText("status")+" --socket "+problem.ShellQuote(n.Socket()))
		}
	}
}
