package core

import (
	"context"

	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/internal/pki"
	"github.com/quorate/quorate/node/internal/datadir"
)

const pairedVoters = 3 // with one or two machines there is one voter; with three, all vote

// whenPaired returns the configuration of a node with that file. cfg has no Join.
//
// The addresses go to Discover and not to Join. Any of them may belong to another machine by now,
// so none may count as an entry of Join. That is safe: with StartAlone no node forms a cluster.
func whenPaired(cfg Config, p datadir.Paired) Config {
	if cfg.Timing == DefaultTiming(false) { // that is too fast for a network
		cfg.Timing = DefaultTiming(true)
	}
	cfg.Cluster, cfg.Secret = p.Cluster, func() (pki.Secret, error) { return pki.ParseSecret(p.Secret) }
	if p.Trust != "" {
		cfg.AlsoTrust = func() (pki.Secret, error) { return pki.ParseSecret(p.Trust) }
	}
	cfg.StartAlone, cfg.Voters = true, pairedVoters
	cfg.Join, cfg.Discover = []string{rules.OpenList}, func(context.Context) ([]string, error) { return p.Join, nil }
	return cfg
}

// WithPairing returns cfg as Start would use it on its data directory. p is nil unless the node is
// paired. WithPairing writes nothing.
func WithPairing(cfg Config) (_ Config, p *datadir.Paired, err error) {
	if len(cfg.Join) > 0 || cfg.DataDir == "" {
		return cfg, nil, nil
	}
	if p, err = cfg.Dir().ReadPaired(); p == nil {
		return cfg, nil, err
	}
	return whenPaired(cfg, *p), p, nil
}

// loadPairing finishes a pending Accept or Unpair, and publishes the effective configuration.
func (n *Core) loadPairing() error {
	cfg, p, err := WithPairing(n.cfg)
	if err == nil && p != nil && p.Anew {
		err = n.Files.Exchange(func() error { return p.FinishAccept(n.Dir) })
	}
	if err == nil && p != nil && p.Unpair != "" {
		err = n.Files.Exchange(func() error { return p.FinishUnpair(n.Dir) })
		cfg, p = n.cfg, nil
	}
	if err != nil {
		return err
	}
	n.publish(func(s *Setup) {
		s.Config, s.Paired, s.File = cfg, p != nil, datadir.Paired{}
		if p != nil {
			s.File = *p
			s.Config.Listen, s.Config.Ports = n.Hook.PairedListen, PortsAt(n.Hook.PairedPort)
		}
	})
	return nil
}
