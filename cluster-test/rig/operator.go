package rig

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/quorate/quorate/cluster-test/app"
	"github.com/quorate/quorate/cluster-test/operator"
)

// Operator returns the cluster as a site for planned operations, which end with ctx.
func (c *Cluster) Operator(ctx context.Context) (*operator.Site, error) {
	secret, err := os.ReadFile(c.Nodes[0].cfg.Secret)
	s := &operator.Site{Secret: strings.TrimSpace(string(secret)), History: c.rec}
	for _, n := range c.Nodes {
		s.Machines = append(s.Machines, operated{n, ctx})
	}
	return s, err
}

// operated is a node as an [operator.Machine].
type operated struct {
	*Node
	ctx context.Context
}

func (o operated) Socket() string { return o.socket() }
func (o operated) Stop() error    { return o.finish() }
func (o operated) Start() error   { return o.start() }
func (o operated) Wipe() error    { return os.RemoveAll(o.cfg.Data()) }

func (o operated) Run(f func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(o.ctx, patience)
	defer cancel()
	return f(ctx)
}

func (o operated) Peer(line string) error {
	args := append(o.command(app.PeerArg), strings.Fields(line)...)
	cmd := exec.CommandContext(o.ctx, args[0], append(args[1:], "--socket", o.socket())...)
	cmd.Env = o.c.site.Env()
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("peer %s on %s: %w: %s", line, o.Name(), err, out)
	}
	return nil
}

func (o operated) SetSecrets(secret, also string) error {
	o.cfg.Secret, o.cfg.AlsoTrust = filepath.Join(o.cfg.Dir, "secret"), ""
	if also != "" {
		o.cfg.AlsoTrust = filepath.Join(o.cfg.Dir, "also")
		if err := os.WriteFile(o.cfg.AlsoTrust, []byte(also), 0o600); err != nil {
			return err
		}
	}
	return os.WriteFile(o.cfg.Secret, []byte(secret), 0o600)
}
