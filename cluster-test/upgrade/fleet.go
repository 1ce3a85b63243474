package upgrade

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"time"

	"github.com/quorate/quorate/cluster-test/rig"
)

// StartProxy starts a node for which its cluster has no place, and waits until it runs as a proxy node.
func (n *Node) StartProxy(ctx context.Context, b Build) error {
	if err := n.Start(b); err != nil {
		return err
	}
	for end := time.Now().Add(patience); ; time.Sleep(100 * time.Millisecond) {
		s, err := n.Remote().Status(ctx)
		switch {
		case s.Etcd.MemberID != "":
			return fmt.Errorf("%s, of %s, has a member, and its cluster had no place for one: %+v", n.Name, b.Name, s)
		case s.ServedBy != "":
			return nil
		case time.Now().After(end) || !n.Runs() || ctx.Err() != nil:
			return n.Explain(errors.Join(fmt.Errorf("%s, of %s, is no proxy node: %+v", n.Name, b.Name, s), err))
		}
	}
}

// Wipe ends the daemon, and starts it with an empty disk.
func (n *Node) Wipe(ctx context.Context) error {
	if err := errors.Join(n.End(ctx), os.RemoveAll(n.Data())); err != nil {
		return err
	}
	return n.Up(ctx, n.Build)
}

// Named returns three voters, each on a machine of its own that knows all of them by /etc/hosts, and
// their names as a join list. They are configured with addresses. No packet leaves these machines.
// An error that wraps [rig.ErrNoNetwork] says why there can be none.
func Named(site *rig.Site, dir string) (nodes []*Node, join string, m *rig.Machines, err error) {
	if m, err = site.NewMachines("names", Voters); err != nil {
		return nil, "", nil, err
	}
	var addrs []netip.AddrPort
	for i := range Voters {
		addrs = append(addrs, netip.AddrPortFrom(m.Address(i), 4780))
	}
	if nodes, err = clusterAt(site, dir, addrs); err != nil {
		return nil, "", nil, errors.Join(err, m.Close())
	}
	var names []string
	hosts, file := "127.0.0.1 localhost\n", filepath.Join(dir, "hosts")
	for i, n := range nodes {
		names = append(names, n.Name+".upgrade.test")
		hosts += fmt.Sprintln(m.Address(i), names[i])
		// ip netns exec gives each program mounts of its own.
		n.Machine = append(m.On(i), "sh", "-c", `mount --bind "$0" /etc/hosts && exec "$@"`, file)
	}
	if err := os.WriteFile(file, []byte(hosts), 0o644); err != nil {
		return nil, "", nil, errors.Join(err, m.Close())
	}
	return nodes, rig.List(names), m, nil
}
