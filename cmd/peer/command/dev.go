package command

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/cmd/peer/internal/cmdline"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node"
)

func devCommand() *cli.Command {
	return acting(&cli.Command{
		Name:  "dev",
		Usage: "start a node for development, without configuration",
		Description: "Runs a single node in this process. The node needs no configuration, and uses no\n" +
			"network except loopback. It runs until Ctrl-C and then leaves nothing behind. With\n" +
			"--dir the data stays in DIR, and the next start uses it.\n\n" +
			"With --nodes it starts N processes, n1, n2 and so on, that form a cluster, and shows\n" +
			"their state. Use the commands below in a second terminal to simulate failures.",
		Flags: []cli.Flag{
			&cli.IntFlag{Name: "nodes", Usage: "start `N` processes that form a cluster", Value: 1},
			&cli.StringFlag{Name: "dir", Usage: "keep the data in `DIR`", TakesFile: true},
			&cli.StringFlag{Name: "socket", Usage: "put the control socket at `PATH`, in a directory of its own", TakesFile: true},
			&cli.StringFlag{Name: "dns", Usage: "answer DNS queries for services and leaders at `IP:PORT`"},
			&cli.StringFlag{Name: "log-level", Usage: "log to stderr at `LEVEL` and above: debug, info, warn, error", Value: "warn"},
		},
	}, runDev, fleetCommands()...)
}

func runDev(c *call) error {
	switch n := c.flags.Int("nodes"); {
	case n < 1 || n > bootstrap.MaxVoters:
		return c.usage(fmt.Sprintf("--nodes is %d", n), fmt.Sprintf("a cluster has 1 to %d voters", bootstrap.MaxVoters))
	case n > 1 && c.flags.IsSet("socket"):
		return c.usage("--socket and --nodes cannot be used together", "each node has a socket in a directory of its own, in --dir")
	case n > 1 && c.flags.IsSet("dns"):
		return c.usage("--dns and --nodes cannot be used together", "dev answers DNS queries only with a single node; for a cluster, use peer run")
	case n > 1:
		return runFleet(c, n)
	}
	log, err := c.logger()
	if err != nil {
		return err
	}
	if dir := c.path("dir"); dir != "" {
		if p, err := readPlan(dir, 1); len(p.Bases) > 1 {
			return err // dir belongs to dev --nodes; a single node would ignore that data
		}
	}
	begin := time.Now()
	// Start is not cancelled, since that could leave files behind. Start takes only milliseconds.
	n, err := node.Start(context.WithoutCancel(c.ctx), node.Config{DataDir: c.path("dir"), Socket: c.path("socket"), Logger: log})
	if err != nil {
		return c.startError(err)
	}
	dns, stopDNS, err := c.devDNS(n, log)
	if err != nil {
		n.Close()
		return err
	}
	defer stopDNS()
	return c.hold(n, func() { c.printf("%s%s", dns, c.welcome(n, time.Since(begin))) }) // a failed print must not stop the node
}

// hold lets n run until the command is stopped or the node stops on its own. It calls ready once
// the node has quorum.
func (c *call) hold(n *node.Node, ready func()) error {
	first := make(chan error, 1)
	wait, cancel := context.WithCancel(c.ctx)
	defer cancel()
	go func() { first <- n.Ready(wait) }()
	for {
		select {
		case err := <-first:
			first = nil
			if err == nil {
				ready()
			}
		case <-c.ctx.Done():
			if err := n.Close(); err != nil {
				return &coded{codeError, fmt.Errorf("stop the node: %w", err)} // exit with 1, not with the signal's code
			}
			return nil
		case <-n.Done():
			err := n.Err()
			n.Close()
			return endError(err)
		}
	}
}

// startError adds the exit code to what Start returned.
func (c *call) startError(err error) error {
	var p *problem.Error
	switch {
	case c.ctx.Err() != nil:
		return context.Cause(c.ctx)
	case errors.Is(err, node.ErrRestartProcess), !errors.As(err, &p):
		return err
	}
	told := p.Problem
	told.Do = strings.NewReplacer("DataDir", "--dir", // name this command's flag instead of the Go field
		"set Cluster, Join and Secret as they were", "run it as before, with peer run, dev --nodes or its own program", "; to begin with nothing: ", "; or name another --dir; to begin with nothing: ").Replace(told.Do)
	return &coded{codeMend, &problem.Error{Problem: told, Err: err}}
}

// endError wraps the error with which a node stopped on its own. A restart fixes most causes. The
// causes listed here need an operator, so they get exit code 78.
func endError(err error) error {
	var p *problem.Error
	if errors.As(err, &p) {
		switch p.Code {
		case "data-damaged", "data-newer", "member-removed":
			return &coded{codeMend, err}
		}
	}
	if err == nil {
		err = errors.New("the node was closed from outside")
	}
	return fmt.Errorf("the node ended: %w", err)
}

// welcome says where the node is and what to do with it. The commands can be
// pasted as they are.
func (c *call) welcome(n *node.Node, took time.Duration) string {
	kept := "Ctrl-C stops it and leaves nothing behind"
	if c.path("dir") != "" {
		kept = "Ctrl-C stops it; the data stays in " + n.DataDir()
	}
	var b strings.Builder
	fmt.Fprintf(&b, "ready in %v\nsocket: %s\n\n", took.Round(time.Millisecond), n.Socket())
	fmt.Fprintf(&b, "try, in another terminal:\n\n   export PEER_SOCKET=%s%s\n", problem.Word(n.Socket()), pathWord(c.app.Name))
	for _, words := range []string{"lock demo -- sleep 30", "kv put greeting hello", "status"} {
		fmt.Fprintf(&b, "   %s\n", c.self(words))
	}
	fmt.Fprintf(&b, "\n%s\n", kept)
	return b.String()
}

// pathWord returns a PATH assignment for the export line that welcome prints. The assignment is
// needed if the shell would not find this program by name, as after go run. Otherwise pathWord
// returns "".
func pathWord(program string) string {
	exe, err := os.Executable()
	if err != nil || filepath.Base(exe) != program {
		return ""
	}
	if found, err := exec.LookPath(program); err == nil {
		a, aerr := os.Stat(found)
		b, berr := os.Stat(exe)
		if aerr == nil && berr == nil && os.SameFile(a, b) {
			return ""
		}
	}
	return " PATH=" + problem.Word(filepath.Dir(exe)) + `:"$PATH"`
}

// logger returns a logger that writes text to stderr, at --log-level and above.
func (c *call) logger() (*slog.Logger, error) {
	var level slog.Level
	name := c.flags.String("log-level")
	if err := level.UnmarshalText([]byte(name)); err != nil {
		return nil, c.usage("unknown log level "+quote(name), "the nearest is "+cmdline.Nearest(strings.ToLower(name), []string{"debug", "info", "warn", "error"}))
	}
	opts := &slog.HandlerOptions{Level: level}
	if _, ok := c.app.ErrWriter.(*journal); ok {
		opts.ReplaceAttr = func(groups []string, a slog.Attr) slog.Attr {
			if a.Key == slog.TimeKey && len(groups) == 0 {
				return slog.Attr{} // the journal adds its own timestamp
			}
			return a
		}
	}
	return slog.New(slog.NewTextHandler(c.app.ErrWriter, opts)), nil
}
