package recipes

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/cluster-test/bench/figure"
	"github.com/quorate/quorate/cluster-test/rig"
	"github.com/quorate/quorate/node"
)

// setupTimeout bounds each wait that is not measured.
const setupTimeout = 3 * time.Minute

// A cluster is three nodes in this process, with their data in memory.
type cluster struct {
	dir   string
	nodes []*node.Node
	close func() error
}

func startCluster(ctx context.Context) (*cluster, error) {
	dir, err := os.MkdirTemp(memory(), "qb") // short, for the sockets in it
	if err != nil {
		return nil, err
	}
	c, err := rig.StartInside(ctx, dir, func(*node.Config) {})
	if err != nil {
		return nil, errors.Join(err, os.RemoveAll(dir))
	}
	return &cluster{dir, c.Nodes, func() error { return errors.Join(c.Close(), os.RemoveAll(dir)) }}, nil
}

// memory is a directory without a disk behind it, where the system has one. On a disk
// the writing back of pages would stop a member for tens of milliseconds now and then.
func memory() string {
	const shm = "/dev/shm"
	if i, err := os.Stat(shm); err != nil || !i.IsDir() {
		return ""
	}
	return shm
}

// etcd is the client in process of the node whose turn i is.
func (t *cluster) etcd(i int) *clientv3.Client { return t.nodes[i%len(t.nodes)].Etcd() }

// leader returns the index of the raft leader.
func (t *cluster) leader() (int, error) {
	for i, n := range t.nodes {
		if s := n.Status(); s.Leader == s.ID {
			return i, nil
		}
	}
	return 0, errors.New("the nodes have no leader")
}

// round is what one round of consensus takes now: the median of raw puts, one
// after the other, on each node in turn.
func (t *cluster) round(ctx context.Context) (time.Duration, error) {
	const samples, warm = 900, 90
	var took []time.Duration
	began := time.Now()
	for i := range samples + warm {
		start := time.Now()
		late := start.Sub(began) > time.Second // on a slow disk
		if late && len(took) >= 9 {
			break
		}
		if _, err := t.etcd(i).Put(ctx, "/bench/round", "v"); err != nil {
			return 0, fmt.Errorf("put: %w", err)
		}
		if i >= warm || late {
			took = append(took, time.Since(start))
		}
	}
	return figure.Quantile(took, 0.5), nil
}
