package rig

import (
	"context"
	"errors"
	"path/filepath"

	"github.com/quorate/quorate/node"
)

// Inside is a cluster whose nodes are all in this process, on loopback.
type Inside struct {
	Nodes   []*node.Node
	release func()
}

// StartInside forms a cluster of three voters with their data below dir, and waits until all are
// ready. tune may change the configuration of each.
func StartInside(ctx context.Context, dir string, tune func(*node.Config)) (_ *Inside, err error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	addrs, release, err := Loopback(Voters)
	if err != nil {
		return nil, err
	}
	c, secret := &Inside{release: release}, node.SecretText(node.NewSecret())
	for i, at := range addrs {
		cfg := node.Config{Name: nameOf(i), Cluster: "rig", Join: Join(addrs), Secret: secret, BasePort: int(at.Port()), DataDir: filepath.Join(dir, nameOf(i))}
		tune(&cfg)
		n, err := node.Start(ctx, cfg)
		if err != nil {
			return nil, errors.Join(err, c.Close())
		}
		c.Nodes = append(c.Nodes, n)
	}
	if err := All(c.Nodes, func(n *node.Node) error { return n.Ready(ctx) }); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

// Close ends all nodes at the same time.
func (c *Inside) Close() error {
	defer c.release()
	return All(c.Nodes, (*node.Node).Close)
}
