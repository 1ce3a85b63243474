package registry

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"path/filepath"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/naming/endpoints"
	etcdresolver "go.etcd.io/etcd/client/v3/naming/resolver"
	"google.golang.org/grpc/resolver"

	"github.com/quorate/quorate/cluster-test/rig"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/grpcresolver"
)

// ChildArg is the argument with which the benchmark's program runs [Child].
const ChildArg = "registry-child"

// A placement says which node of a cluster a process runs.
type placement struct {
	Self        int
	Join        []string
	Dir, Secret string
}

func (p placement) start(ctx context.Context) (*node.Node, error) {
	return node.Start(ctx, node.Config{
		Name: fmt.Sprint("n", p.Self+1), Cluster: "bench", Join: p.Join, Secret: node.SecretText(p.Secret),
		BasePort: int(netip.MustParseAddrPort(p.Join[p.Self]).Port()), DataDir: filepath.Join(p.Dir, fmt.Sprint("n", p.Self+1)),
	})
}

// Child runs the node that the first line of stdin describes, until stdin ends.
func Child(stdin io.Reader) error {
	var p placement
	if err := json.NewDecoder(stdin).Decode(&p); err != nil {
		return err
	}
	n, err := p.start(context.Background())
	if err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, stdin)
	return errors.Join(err, n.Close())
}

// withQuorate calls f with three nodes, of which one is in this process.
func withQuorate(ctx context.Context, site *rig.Site, f func(system) error) error {
	self, errSelf := os.Executable()
	dir, errDir := os.MkdirTemp(site.Dir, "q")
	addrs, err := site.Loopback(rig.Voters)
	if err := errors.Join(errSelf, errDir, err); err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	var s system
	p := placement{Join: rig.Join(addrs), Dir: dir, Secret: node.NewSecret()}
	for ; p.Self < rig.Voters-1; p.Self++ {
		child, err := site.Start(filepath.Join(dir, fmt.Sprint("log", p.Self+1)), self, ChildArg)
		if err != nil {
			return err
		}
		defer child.Off()
		if err := child.Send(p); err != nil {
			return child.Explain(err)
		}
		s.pids = append(s.pids, child.Pid())
	}
	n, err := p.start(ctx)
	if err != nil {
		return err
	}
	defer n.Close()
	if err := errors.Join(n.Ready(ctx), becomeFollower(ctx, n.Etcd())); err != nil {
		return err
	}
	s.register = func(ctx context.Context, service, id, addr string) (func() error, error) {
		r, err := n.Register(ctx, recipes.Instance{Service: service, ID: id, Addr: addr})
		return func() error { return r.Close(ctx) }, err
	}
	s.resolver = func() (resolver.Builder, func(), error) {
		c, err := recipes.New(n.Etcd())
		return grpcresolver.New(c), func() { c.Close(ctx) }, err
	}
	return f(s)
}

// withStock calls f with three processes of etcd. They use TLS among themselves, and none towards this process.
func withStock(ctx context.Context, site *rig.Site, f func(system) error) error {
	cluster, err := site.NewStock(ctx, site.Dir, rig.StockOptions{Members: rig.Voters, PeerTLS: true})
	if err != nil {
		return err
	}
	defer cluster.Remove()
	if err := cluster.Start(ctx); err != nil {
		return err
	}
	var s system
	for _, m := range cluster {
		s.pids = append(s.pids, m.Pid())
	}
	c, err := rig.DialStock(ctx, cluster[0].Socket)
	if err != nil {
		return err
	}
	defer c.Close()
	if err := becomeFollower(ctx, c); err != nil {
		return err
	}
	lease, err := c.Grant(ctx, 3600) // all instances share it, as those of one Quorate process do
	if err != nil {
		return err
	}
	s.register = func(ctx context.Context, service, id, addr string) (func() error, error) {
		m, err := endpoints.NewManager(c, service)
		if err != nil {
			return nil, err
		}
		key := service + "/" + id
		return func() error { return m.DeleteEndpoint(ctx, key) }, m.AddEndpoint(ctx, key, endpoints.Endpoint{Addr: addr}, clientv3.WithLease(lease.ID))
	}
	s.resolver = func() (resolver.Builder, func(), error) {
		b, err := etcdresolver.NewBuilder(c)
		return b, func() {}, err
	}
	return f(s)
}

// becomeFollower transfers the leadership away from the member of c, if it leads.
func becomeFollower(ctx context.Context, c *clientv3.Client) error {
	members, err := c.MemberList(ctx)
	if err != nil || !rig.IsLeader(ctx, c) {
		return err
	}
	for _, m := range members.Members {
		if m.ID != members.Header.MemberId {
			_, err = c.MoveLeader(ctx, m.ID)
			break
		}
	}
	return err
}
