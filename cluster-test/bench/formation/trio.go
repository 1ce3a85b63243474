package formation

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/quorate/quorate/cluster-test/rig"
)

// patience bounds whatever a trial waits for: far more than any target, so that a miss is still
// measured.
const patience = 60 * time.Second

const clusterName = "bench"

// A site is where the clusters of a bench run.
type site struct {
	*rig.Site
	peer string // the built program
	say  func(format string, args ...any)
}

// A trio is three nodes that form a cluster, on one machine.
type trio struct {
	site  *site
	dir   string
	addrs []netip.AddrPort // of gossip, as on the join list
	nodes []*rig.Daemon
}

// newTrio has nodes for addresses that differ by port on loopback.
func (s *site) newTrio() (t *trio, err error) {
	t = &trio{site: s}
	if t.dir, err = os.MkdirTemp(s.Dir, "t"); err != nil {
		return nil, err
	}
	t.addrs, err = s.Loopback(3)
	if err != nil {
		return nil, err
	}
	t.nodes, err = s.NewDaemons(t.dir, clusterName, t.addrs, len(t.addrs))
	return t, err
}

// start starts these nodes, one after the other.
func (t *trio) start(nodes ...*rig.Daemon) error {
	for _, b := range nodes {
		if err := b.Start(t.site.peer); err != nil {
			return err
		}
	}
	return nil
}

// formed starts the nodes and waits until all are ready.
func (s *site) formed(ctx context.Context) (*trio, error) {
	t, err := s.newTrio()
	if err != nil {
		return nil, err
	}
	if err = t.start(t.nodes...); err == nil {
		err = t.ready(ctx)
	}
	if err != nil {
		t.end()
		return nil, err
	}
	return t, nil
}

// end kills what runs and removes what was written.
func (t *trio) end() {
	t.kill()
	os.RemoveAll(t.dir)
}

// kill ends all nodes at one moment.
func (t *trio) kill() {
	for _, b := range t.nodes {
		b.Signal(syscall.SIGKILL)
	}
	for _, b := range t.nodes {
		b.Off()
	}
}

// ready waits until every node has read through a majority. A look that failed
// is repeated after 50 ms, which counts against us.
func (t *trio) ready(ctx context.Context) error {
	return rig.All(t.nodes, func(b *rig.Daemon) error { return b.Ready(ctx) })
}

// awaitLeader waits until all nodes name the same leader and miss nobody, and
// returns the leader and the others.
func (t *trio) awaitLeader(ctx context.Context) (leader *rig.Daemon, others []*rig.Daemon, err error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for {
		leader, others = nil, nil
		var names []string
		for _, b := range t.nodes {
			s, err := b.Remote().Status(ctx)
			if err != nil || !s.Health().Well {
				continue
			}
			names = append(names, s.Leader)
			if s.Leader == s.ID {
				leader = b
			} else {
				others = append(others, b)
			}
		}
		if leader != nil && len(others) == 2 && names[0] == names[1] && names[1] == names[2] {
			return leader, others, nil
		}
		if err := pause(ctx, 20*time.Millisecond); err != nil {
			return nil, nil, fmt.Errorf("wait for one leader and nobody missing: %w", err)
		}
	}
}

// client speaks to the node's etcd over its socket.
func client(b *rig.Daemon) (*clientv3.Client, error) {
	return clientv3.New(clientv3.Config{Endpoints: []string{"unix://" + filepath.Join(b.Dir, "etcd.sock")}, Logger: zap.NewNop()})
}
