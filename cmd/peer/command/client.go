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

// clientPatience is how long a command with --config looks for the cluster before it gives up.
const clientPatience = 10 * time.Second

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
		c.Action = func(lib *cli.Context) error {
			in, ok := lib.Context.Value(callKey{}).(*call)
			if !ok || !lib.IsSet("config") {
				return run(lib)
			}
			c := &call{flags: lib, ctx: lib.Context, app: lib.App, line: in.line}
			return c.asClient(func() error { return run(lib) })
		}
	}
	return commands
}

// asClient runs a command on a client node.
func (c *call) asClient(run func() error) error {
	if slices.ContainsFunc(c.line.Argv, func(w string) bool { return strings.HasPrefix(w, "--socket=") }) {
		return c.usage("--config is given together with --socket", "with --config the command connects to the cluster directly, and uses no node on this machine")
	}
	s, err := c.clientSettings()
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
	var p *problem.Error
	if !errors.As(err, &p) {
		return err
	}
	told := p.Problem // the advice must not name the socket, which disappears with this command
	told.Do = strings.ReplaceAll(told.Do, "--socket "+problem.Word(n.Socket()), "--config "+problem.Word(s.base))
	return &coded{codeOf(err), &problem.Error{Problem: told, Err: err}}
}

// clientSettings reads only those keys of the configuration file that say how to reach the cluster.
// The other keys are meant for the daemons, whose data directory and socket may be on this machine.
func (c *call) clientSettings() (*settings, error) {
	file := c.path("config")
	if file == "" {
		return nil, c.usage("--config is empty", "an unset variable may be the cause")
	}
	text, err := readConfig(file)
	if err != nil {
		return nil, mend("the configuration "+file+" cannot be read", err.Error(), "make it readable for this user, or name another file with --config")
	}
	s := &settings{origins: map[string]string{}, base: file}
	if err := s.readFile(file, text); err != nil {
		return nil, err
	}
	if err := s.readEnv(secretEnv()); err != nil {
		return nil, err
	}
	if len(s.Join) == 0 {
		return nil, mend("the configuration "+file+" has no join", "with --config the command needs the key join to find the cluster", "name the configuration of a cluster; for a single node, use --socket")
	}
	s.Config = node.Config{Client: true, Cluster: s.Cluster, Join: s.Join, Voters: s.Voters, BasePort: s.BasePort, Ports: s.Ports, TLS: s.TLS, AlsoTrust: s.AlsoTrust, Apps: c.clientApps(s.Apps),
		Logger: slog.New(slog.DiscardHandler)}
	s.remarks = slices.DeleteFunc(s.remarks, func(r remark) bool { return r.path != "join" && r.path != "cluster" })
	if err := s.weigh(); err != nil {
		return nil, err
	}
	return s, s.secret()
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
	patience := clientPatience
	if d := c.flags.Duration("timeout"); d > 0 {
		patience = min(patience, d)
	}
	looks := slices.Contains([]string{"status", "page", "wait-ready"}, c.line.Last().Name)
	for end := time.Now().Add(patience); ; {
		ctx, cancel := context.WithTimeout(c.ctx, 100*time.Millisecond)
		err := n.Ready(ctx)
		cancel()
		if err == nil || c.ctx.Err() != nil {
			return err
		}
		problems := slices.DeleteFunc(n.Status().Problems, func(p node.Problem) bool { return p.Code == "client-listed" })
		switch late := time.Now().After(end); {
		case looks && (late || len(problems) > 0):
			return nil
		case len(problems) > 0 && problems[0].Code == "client-refused":
			return &coded{codeMend, &problem.Error{Problem: problems[0]}}
		case late && len(problems) > 0:
			return &coded{codeNoQuorum, &problem.Error{Problem: problems[0]}}
		case late:
			return failure(codeNoQuorum, "the cluster did not answer within "+patience.String(), err.Error(), "see "+c.self("status")+" --socket "+problem.Word(n.Socket()))
		}
	}
}
