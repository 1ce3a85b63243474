package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/quorate/quorate/cluster-test/rig"
	"github.com/quorate/quorate/node"
)

// An ensemble is servers of ZooKeeper's protocol on loopback: ZooKeeper's own, or nodes.
type ensemble struct {
	addresses []string
	programs  []rig.Program
	start     func(i int) (rig.Program, error)
	leads     func(ctx context.Context, i int) bool
	costs     []float64 // for each turn of a load, the processor's microseconds for one operation
}

func (e *ensemble) startAll(ctx context.Context) (err error) {
	e.programs = make([]rig.Program, len(e.addresses))
	for i := range e.addresses {
		if e.programs[i], err = e.start(i); err != nil {
			return err
		}
	}
	return e.ready(ctx)
}

// ready waits until each server gives a session.
func (e *ensemble) ready(ctx context.Context) error {
	for i, address := range e.addresses {
		if err := await(ctx, 200*time.Millisecond, func() error { return visit(address, func(*client) error { return nil }) }); err != nil {
			return e.programs[i].Explain(err)
		}
	}
	return nil
}

func (e *ensemble) leader(ctx context.Context) (leader int, err error) {
	err = await(ctx, 200*time.Millisecond, func() error {
		for leader = range e.addresses {
			if e.leads(ctx, leader) {
				return nil
			}
		}
		return errors.New("no server leads")
	})
	return leader, err
}

// startZooKeeper starts n servers with ZooKeeper's defaults, except that TTL nodes are switched on.
func (r run) startZooKeeper(ctx context.Context, n int) (*ensemble, error) {
	ports, err := r.Loopback(n)
	if err != nil {
		return nil, err
	}
	e, common := &ensemble{addresses: rig.Join(ports)}, "tickTime=2000\ninitLimit=10\nsyncLimit=5\nmaxClientCnxns=0\nadmin.enableServer=false\nclientPortAddress=127.0.0.1\n"
	for i, at := range ports {
		if n > 1 {
			common += fmt.Sprintf("server.%d=127.0.0.1:%d:%d\n", i+1, at.Port()+1, at.Port()+2)
		}
	}
	e.start = func(i int) (rig.Program, error) {
		dir := filepath.Join(r.Dir, fmt.Sprint("zookeeper", i+1))
		config := filepath.Join(dir, "zoo.cfg")
		if err := errors.Join(os.MkdirAll(dir, 0o700), os.WriteFile(filepath.Join(dir, "myid"), fmt.Append(nil, i+1), 0o600),
			os.WriteFile(config, fmt.Appendf(nil, "%sdataDir=%s\nclientPort=%d\n", common, dir, ports[i].Port()), 0o600)); err != nil {
			return rig.Program{}, err
		}
		return r.Launch(rig.Launch{Log: filepath.Join(dir, "log"), Mute: true, Disk: r.disk, Args: []string{
			"java", "-Xmx256m", "-Dzookeeper.extendedTypesEnabled=true", "-Dznode.container.checkIntervalMs=3600000",
			"-cp", jars("zookeeper", "slf4j-nop"), "org.apache.zookeeper.server.quorum.QuorumPeerMain", config,
		}})
	}
	e.leads = func(_ context.Context, i int) bool {
		return strings.Contains(word(e.addresses[i], "srvr"), "Mode: leader")
	}
	return e, e.startAll(ctx)
}

// startNodes starts three nodes. The ensemble has the ports of the application "shop". The application "copy" has
// the port after each of these.
func (r run) startNodes(ctx context.Context, quota string) (*ensemble, []*rig.Daemon, error) {
	ports, err := r.Loopback(6)
	if err != nil {
		return nil, nil, err
	}
	nodes, err := r.NewDaemons(r.Dir, "zoo", ports[:3], 3)
	if err != nil {
		return nil, nil, err
	}
	e := &ensemble{addresses: rig.Join(ports[3:])}
	e.start = func(i int) (rig.Program, error) {
		port := ports[3+i].Port()
		nodes[i].Config["apps"] = fmt.Sprintf("{shop: {zookeeper: %d, quota: %s}, copy: {zookeeper: %d}}", port, quota, port+1)
		nodes[i].Disk = r.disk
		err := nodes[i].Start(r.peer)
		return nodes[i].Program, err
	}
	e.leads = func(ctx context.Context, i int) bool { return leads(ctx, nodes[i]) }
	if err := e.startAll(ctx); err != nil {
		return nil, nil, err
	}
	return e, nodes, awaitVoters(ctx, nodes[0])
}

func leads(ctx context.Context, d *rig.Daemon) bool {
	s, err := d.Remote().Status(ctx)
	for _, m := range s.Members {
		if m.Self && m.Leader {
			return err == nil
		}
	}
	return false
}

// count returns how many members have that role.
func count(s node.Status, role string) (n int) {
	for _, m := range s.Members {
		if m.Role == role {
			n++
		}
	}
	return n
}

// awaitVoters waits until the cluster survives the loss of any node.
func awaitVoters(ctx context.Context, d *rig.Daemon) error {
	return await(ctx, 200*time.Millisecond, func() error {
		s, err := d.Remote().Status(ctx)
		if voters := count(s, "voter"); err == nil && voters < rig.Voters {
			return fmt.Errorf("%d voters", voters)
		}
		return err
	})
}

// word sends a command of four letters.
func word(address, word string) string {
	sock, err := net.DialTimeout("tcp", address, time.Second)
	if err != nil {
		return ""
	}
	defer sock.Close()
	sock.SetDeadline(time.Now().Add(5 * time.Second))
	io.WriteString(sock, word)
	answer, _ := io.ReadAll(sock)
	return string(answer)
}
