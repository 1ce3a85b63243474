package core

import (
	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/node/internal/datadir"
	"github.com/quorate/quorate/node/internal/env"
)

// loadState reads the node's identity from the state file, or makes a new identity. A directory
// with data but without a state file is refused: under a new ID its data would be mistaken for
// another node's.
func (c *Core) loadState() error {
	s, found, err := env.ReadState(*c.Config(), c.Dir)
	if found || err != nil {
		c.state = s
		return err
	}
	c.state = rules.NewState()
	return c.saveState()
}

// saveSingleState records in the state file that the data belongs to a single node.
func (c *Core) saveSingleState() error {
	cluster, member := c.Runner.IDs()
	s := &c.state
	unchanged := s.EtcdCluster == cluster && s.EtcdMember == member && s.WALDir == c.cfg.WALDir
	filesMoved := s.FilesDir != c.filesDirToRecord()
	s.FilesDir = c.filesDirToRecord()
	if s.Started && s.Member && unchanged {
		if filesMoved || !c.Dir.StateCopyMatches() {
			if err := c.saveState(); err != nil { // a node must start on a full disk too
				c.Log.Warn("write both copies of the state file", "err", err)
			}
		}
		return nil
	}
	c.state.Started = true
	c.state.Member = true
	c.state.EtcdCluster = cluster
	c.state.EtcdMember = member
	c.state.WALDir = c.cfg.WALDir
	return c.saveState()
}

func (c *Core) saveState() error {
	if err := c.Dir.SaveState(c.state); err != nil {
		return datadir.Refuse("the state file cannot be written", err.Error(), c.Dir.Advice(err), err)
	}
	return nil
}

// loadPairing finishes a pending Accept or Unpair, and publishes the effective configuration.
func (c *Core) loadPairing() error {
	cfg, p, err := env.WithPairing(c.cfg)
	if err == nil && p != nil && p.ResetPending {
		err = c.Files.Exchange(func() error { return p.FinishAccept(c.Dir) })
	}
	if err == nil && p != nil && p.Unpair != "" {
		err = c.Files.Exchange(func() error { return p.FinishUnpair(c.Dir) })
		cfg, p = c.cfg, nil
	}
	if err != nil {
		return err
	}
	c.owner.Publish(func(s *env.Setup) {
		s.Config = cfg
		s.Paired = p != nil
		s.File = datadir.Paired{}
		if p != nil {
			s.File = *p
			s.Config.Listen = c.Hook.PairedListen
			s.Config.Ports = env.PortsAt(c.Hook.PairedPort)
		}
	})
	return nil
}
