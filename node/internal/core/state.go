package core

import (
	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/node/internal/datadir"
	"github.com/quorate/quorate/node/internal/env"
)

// loadState reads the node's identity from the state file, or makes a new identity. A directory
// with data but without a state file is refused: under a new ID its data would be mistaken for
// another node's.
func (n *Core) loadState() error {
	s, found, err := env.ReadState(*n.Config(), n.Dir)
	if found || err != nil {
		n.state = s
		return err
	}
	n.state = bootstrap.NewState()
	return n.saveState()
}

// noteSingle notes in the state file that the data belongs to a single node, so that no later start
// mistakes it for something else.
func (n *Core) noteSingle() error {
	cluster, member := n.Runner.IDs()
	if s := &n.state; s.Started && s.Member && s.EtcdCluster == cluster && s.EtcdMember == member && s.WALDir == n.cfg.WALDir {
		if !n.Dir.StateTwice() {
			if err := n.saveState(); err != nil { // a node must start on a full disk too
				n.Log.Warn("write both copies of the state file", "err", err)
			}
		}
		return nil
	}
	n.state.Started = true
	n.state.Member = true
	n.state.EtcdCluster = cluster
	n.state.EtcdMember = member
	n.state.WALDir = n.cfg.WALDir
	return n.saveState()
}

func (n *Core) saveState() error {
	if err := n.Dir.SaveState(n.state); err != nil {
		return datadir.Refuse("the state file cannot be written", err.Error(), n.Dir.Advice(err), err)
	}
	return nil
}

// loadPairing finishes a pending Accept or Unpair, and publishes the effective configuration.
func (n *Core) loadPairing() error {
	cfg, p, err := env.WithPairing(n.cfg)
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
	n.owner.Publish(func(s *env.Setup) {
		s.Config, s.Paired, s.File = cfg, p != nil, datadir.Paired{}
		if p != nil {
			s.File = *p
			s.Config.Listen, s.Config.Ports = n.Hook.PairedListen, env.PortsAt(n.Hook.PairedPort)
		}
	})
	return nil
}
