package node

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/quorate/quorate/internal/durable"
	"github.com/quorate/quorate/internal/pki"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node/internal/datadir"
)

const (
	pairedFormat = 1
	pairedVoters = 3 // with one or two machines there is one voter; with three, all vote
)

// paired is the content of paired.json. The file takes the place of Cluster, Secret and Join on a
// node whose configuration has no Join. On a running node, the file must be changed in a renewal.
type paired struct {
	Format  int      `json:"format"`
	Cluster string   `json:"cluster"`
	Secret  string   `json:"secret"`
	Trust   string   `json:"trust,omitempty"` // a second secret that is accepted while the secret changes
	Join    []string `json:"join"`            // the last known gossip addresses of the other machines
	Anew    bool     `json:"anew,omitempty"`  // the directory still has the data from before the pairing

	Own    bool   `json:"own,omitempty"`    // only with Anew: a single node can run on that data
	With   string `json:"with,omitempty"`   // the name of the last inviter, for people
	Kept   string `json:"kept,omitempty"`   // where the last Accept has put the node's data
	Back   string `json:"back,omitempty"`   // the kept data that Unpair brings back
	Unpair string `json:"unpair,omitempty"` // the next step of Unpair; see unpairAside
}

// readPaired reads paired.json. It returns nil if there is none.
func readPaired(dir datadir.Dir) (*paired, error) {
	b, err := os.ReadFile(dir.Paired())
	if missingFile(err) {
		return nil, nil
	}
	if err != nil {
		return nil, datadir.Refuse(dir.Paired()+" cannot be read", err.Error(), problem.Writable(dir.Path, err), err)
	}
	p, err := parsePaired(b)
	if err != nil {
		do := "copy that file from another machine of the cluster, with mode 0600"
		if p.Format > pairedFormat {
			do = "install the newer version again"
		}
		return nil, datadir.Refuse(dir.Paired()+" cannot be used", err.Error(), do, nil)
	}
	return &p, nil
}

// parsePaired reads the file's content. Its errors never quote a secret.
func parsePaired(b []byte) (p paired, err error) {
	err = json.Unmarshal(b, &p)
	switch {
	case p.Format > pairedFormat:
		return p, fmt.Errorf("a newer version wrote it, in format %d, and this program knows %d", p.Format, pairedFormat)
	case err != nil || p.Format != pairedFormat:
		return p, errors.New("it is damaged")
	}
	return p, p.check()
}

func (p paired) check() error {
	if p.Unpair != "" && p.Unpair != unpairAside && p.Unpair != unpairBack {
		return errors.New("it is damaged")
	}
	if pki.CheckCluster(p.Cluster) != nil {
		return errors.New("the name of its cluster is damaged")
	}
	if _, err := pki.ParseSecret(p.Secret); err != nil {
		return errors.New("its secret is damaged")
	}
	if _, err := pki.ParseSecret(p.Trust); err != nil && p.Trust != "" {
		return errors.New("its second secret is damaged")
	}
	return nil
}

// write replaces paired.json. After a crash the directory has the old file or the new one.
func (p paired) write(dir datadir.Dir) error {
	p.Format = pairedFormat
	if p.Join == nil {
		p.Join = []string{}
	}
	b, err := json.Marshal(p)
	if err == nil {
		err = durable.WriteOwned(dir.Paired(), append(b, '\n'), 0o600)
	}
	if err != nil {
		return datadir.Refuse(dir.Paired()+" cannot be written", err.Error(), dir.Advice(err), err)
	}
	return nil
}

// apply returns the configuration of a paired node. cfg has no Join.
//
// The addresses go to Discover and not to Join. Any of them may belong to another machine by now,
// so none may count as an entry of Join. That is safe: with StartAlone no node forms a cluster.
func (p paired) apply(cfg Config) Config {
	if single, _ := (Config{}).Check(); cfg.Timing == single.Timing {
		// Check has set the single-node default, which is too fast for a network.
		cfg.Timing = Timing{}
	}
	cfg.Cluster, cfg.Secret = p.Cluster, SecretText(p.Secret)
	if p.Trust != "" {
		cfg.AlsoTrust = SecretText(p.Trust)
	}
	cfg.StartAlone, cfg.Voters = true, pairedVoters
	cfg.Discover = func(context.Context) ([]string, error) { return p.Join, nil }
	return cfg
}

// withPairing checks cfg, and returns it as Start would use it on its data directory. p is nil
// unless the node is paired. withPairing writes nothing.
func withPairing(cfg Config) (_ Config, p *paired, err error) {
	if err := cfg.check(); err != nil || len(cfg.Join) > 0 || cfg.DataDir == "" {
		return cfg, nil, err
	}
	if p, err = readPaired(cfg.dataDir()); p == nil {
		return cfg, nil, err
	}
	cfg = p.apply(cfg)
	return cfg, p, cfg.check()
}

// loadPairing finishes a pending Accept or Unpair, and publishes the effective configuration.
func (n *Node) loadPairing() error {
	cfg, p, err := withPairing(n.cfg)
	if err == nil && p != nil && p.Anew {
		err = p.finishAccept(n.dir)
	}
	if err == nil && p != nil && p.Unpair != "" {
		cfg, p, err = n.cfg, nil, p.finishUnpair(n.dir)
	}
	if err != nil {
		return err
	}
	n.publish(func(s *setup) {
		s.cfg, s.paired, s.file = cfg, p != nil, paired{}
		if p != nil {
			s.file = *p
			s.cfg.Listen, s.cfg.BasePort = n.hook.PairedListen, n.hook.PairedPort
		}
	})
	return nil
}

// finishAccept moves the node's data aside. It clears Anew only after that, so the next start finishes
// what a crash has interrupted.
func (p *paired) finishAccept(dir datadir.Dir) error {
	kept, err := dir.Reset(time.Now())
	if err != nil {
		return err
	}
	if kept = cmp.Or(kept, dir.LastReset()); kept != "" { // a crash may have come right after the reset
		p.Kept = filepath.Base(kept)
	}
	if p.Own {
		p.Back = p.Kept
	}
	p.Anew, p.Own = false, false
	return p.write(dir)
}
