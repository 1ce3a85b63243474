package formation

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/netip"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"time"

	"github.com/quorate/quorate/cluster-test/bench/figure"
	"github.com/quorate/quorate/cluster-test/rig"
	"github.com/quorate/quorate/node"
)

// BoxArg makes this program a child with the only node of a cluster.
const BoxArg = "box-child"

// boxNode is what that child reads first on stdin.
type boxNode struct {
	Dir, Socket, Secret string
	Addr                netip.AddrPort
}

// Box is that child. It says ready, and answers each further value on stdin with the MiB of its live heap.
func Box(stdin io.Reader) error {
	var in boxNode
	d := json.NewDecoder(stdin)
	if err := d.Decode(&in); err != nil {
		return err
	}
	n, err := node.Start(context.Background(), node.Config{
		Name: "box", Cluster: clusterName, Secret: node.SecretText(in.Secret), Join: []string{in.Addr.String()},
		BasePort: int(in.Addr.Port()), DataDir: in.Dir, Socket: in.Socket,
		Snapshots: node.Snapshots{Every: -1}, // one under way would add to the heap
	})
	if err != nil {
		return err
	}
	defer n.Close()
	if err := n.Ready(context.Background()); err != nil {
		return err
	}
	fmt.Println("ready")
	for d.Decode(new(any)) == nil {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		fmt.Println(m.HeapAlloc >> 20)
	}
	return nil
}

// A booter is a process that has its data on a device.
type booter struct {
	socket string
	launch func() (rig.Program, error) // returns when the process is ready
	device rig.Device
	rig.Program
	reads, processor []float64 // of each boot
}

func (b *booter) start() (err error) {
	b.Program, err = b.launch()
	return err
}

// startBox starts this program as a Box, and waits until it is ready.
func (s *site) startBox(ctx context.Context, box boxNode) (p rig.Program, err error) {
	self, err := os.Executable()
	if err != nil {
		return p, err
	}
	p, err = s.Start(filepath.Join(s.Dir, "box.log"), self, BoxArg)
	if err != nil {
		return p, err
	}
	if err := p.Send(box); err != nil {
		return p, err
	}
	return p, p.Expect(ctx, "ready")
}

// boot kills the child, and measures its start with an empty page cache.
func (b *booter) boot() error {
	b.Off()
	if err := b.device.Remount(); err != nil {
		return err
	}
	before, err := b.device.Counters()
	if err != nil {
		return err
	}
	if err := b.start(); err != nil {
		return err
	}
	used, err := figure.ProcessorTime(b.Pid())
	if err != nil {
		return err
	}
	after, err := b.device.Counters()
	b.reads = append(b.reads, after.Reads-before.Reads)
	b.processor = append(b.processor, figure.Milliseconds(used))
	return err
}

// heap returns the MiB of the child's live heap, once it has come to rest.
func (b *booter) heap(ctx context.Context) (float64, error) {
	if err := pause(ctx, 5*time.Second); err != nil {
		return 0, err
	}
	if err := b.Send("heap"); err != nil {
		return 0, err
	}
	line, err := b.Next(ctx)
	if err != nil {
		return 0, err
	}
	return strconv.ParseFloat(line, 64)
}

// largeBoot gives a node and a stock etcd the same 400 MiB, and boots them in turns.
func largeBoot(ctx context.Context, s *site) ([]figure.Row, error) {
	ctx, cancel := context.WithTimeout(ctx, 10*patience)
	defer cancel()
	cluster, err := s.newStock(ctx, 1)
	if err != nil {
		return nil, err
	}
	defer cluster.Remove()
	dir, err := os.MkdirTemp(s.Dir, "b")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	addrs, err := s.Loopback(1)
	if err != nil {
		return nil, err
	}
	box := boxNode{Dir: filepath.Join(dir, "box", "data"), Socket: filepath.Join(dir, "peer.sock"), Secret: node.NewSecret(), Addr: addrs[0]}
	etcd := cluster[0]
	stock := &booter{socket: etcd.Socket, device: rig.Device(etcd.Dir)}
	stock.launch = func() (rig.Program, error) {
		err := cluster.Start(ctx)
		return etcd.Program, err
	}
	ours := &booter{socket: filepath.Join(dir, "etcd.sock"), device: rig.Device(filepath.Dir(box.Dir))}
	ours.launch = func() (rig.Program, error) { return s.startBox(ctx, box) }
	defer func() { stock.Off(); ours.Off() }()
	for _, b := range []*booter{stock, ours} {
		if err := b.device.Make(); err != nil {
			return nil, err
		}
		if err := b.start(); err != nil {
			return nil, err
		}
		if err := fillLarge(ctx, b.socket, 0, 400); err != nil {
			return nil, err
		}
	}
	before, err := ours.heap(ctx)
	if err != nil {
		return nil, err
	}
	after := 0.0
	for range 3 {
		for _, b := range []*booter{stock, ours} {
			if err := b.boot(); err != nil {
				return nil, err
			}
		}
		heap, err := ours.heap(ctx)
		if err != nil {
			return nil, err
		}
		after = max(after, heap)
	}
	return []figure.Row{
		figure.NoSlower("boot with 400 MiB, read requests", figure.Median(ours.reads), figure.Median(stock.reads), "", 2, "p50"),
		figure.NoSlower("boot with 400 MiB, processor time", figure.Median(ours.processor), figure.Median(stock.processor), "ms", 1.5, "p50"),
		figure.NoSlower("heap after that boot, beside the heap before", after, before, "MiB", 1.2, ""),
	}, nil
}
