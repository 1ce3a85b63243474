//go:build linux && amd64

package scenes

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"strings"
	"time"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/node"
)

// The write of order 20 is left with garbage. The machine recovers all earlier ones, also those that only the WAL has.
func singleMachineRecoversWALTail(s *site) {
	m := &machine{Machine: s.Add("n1", netip.AddrFrom4([4]byte{10, 0, s.net, 1}), s.dir+"/n1")}
	m.cfg = node.Config{Name: "n1", DataDir: m.Disk.Dir + "/data", Socket: m.Dir + "/peer.sock"}
	s.machines = append(s.machines, m)
	s.start(m)
	s.writeOrders(m, 0, 15)
	time.Sleep(15 * time.Second) // the database has them
	before := s.writeOrders(m, 15, 21)
	m.PowerCut()

	f, err := os.OpenFile(m.cfg.DataDir+"/etcd/member/wal/0000000000000000-0000000000000000.wal", os.O_RDWR, 0)
	s.want(err == nil, "open the WAL: %v", err)
	wal := make([]byte, 1<<16)
	n, _ := f.Read(wal)
	_, err = f.WriteAt(bytes.Repeat([]byte{0xff}, 4096), int64(bytes.Index(wal[:n], []byte("order-020"))))
	s.want(errors.Join(err, f.Close()) == nil, "corrupt the WAL: %v", err)
	m.Disk.Recount()

	began := s.Now()
	m.proc = m.Start(func() { select {} })
	s.on(m, func(ctx context.Context) (err error) {
		m.Node, err = node.Start(context.WithoutCancel(ctx), m.cfg)
		return err
	})
	s.want(s.Now()-began >= time.Minute, "it has waited only %v for locks", s.Now()-began)
	s.readsOrder(m, "order-019")
	s.want(s.writeOrders(m, 0, 1) > before+1<<20, "the fencing tokens are not raised")
	s.within(10*time.Second, "the status reports the recovery", func() bool {
		status := m.Status()
		return status.Salvaged && status.Healed != nil && len(status.KeptData) == 1
	})
}

// A zeroed sector before a completed write is corruption. Zeros within the last write are what a power cut leaves if
// sectors arrive out of order, and need no operator.
func singleMachineNoticesWALHole(s *site) {
	m := &machine{Machine: s.Add("n1", netip.AddrFrom4([4]byte{10, 0, s.net, 1}), s.dir+"/n1")}
	m.cfg = node.Config{Name: "n1", DataDir: m.Disk.Dir + "/data", Socket: m.Dir + "/peer.sock"}
	s.machines = append(s.machines, m)
	s.start(m)
	// cutAndZero writes values of four sectors, cuts the power, and zeroes a sector of the first one.
	cutAndZero := func(sector int, names ...string) {
		time.Sleep(15 * time.Second)
		for _, name := range names {
			s.on(m, func(ctx context.Context) error {
				_, err := m.Etcd().Put(ctx, name, strings.Repeat("v", 2048))
				return err
			})
		}
		m.PowerCut()
		f, err := os.OpenFile(m.cfg.DataDir+"/etcd/member/wal/0000000000000000-0000000000000000.wal", os.O_RDWR, 0)
		s.want(err == nil, "open the WAL: %v", err)
		wal := make([]byte, 1<<16)
		n, _ := f.Read(wal)
		_, err = f.WriteAt(make([]byte, 512), int64(bytes.Index(wal[:n], []byte(names[0]))/512+sector)*512)
		s.want(errors.Join(err, f.Close()) == nil, "zero a sector: %v", err)
		m.Disk.Recount()
	}
	for sector := 1; sector <= 3; sector++ {
		cutAndZero(sector, fmt.Sprint("torn-", sector))
		s.start(m)
		s.want(!m.Status().Salvaged, "a torn write needed a recovery")
	}

	cutAndZero(1, "zeroed", "completed")
	m.proc = m.Start(func() { select {} })
	s.on(m, func(ctx context.Context) error {
		if _, err := node.Start(ctx, m.cfg); !errors.Is(err, embed.ErrDamaged) || !strings.Contains(err.Error(), "snapshot restore") {
			return fmt.Errorf("a start with a hole in the WAL: %v", err)
		}
		return nil
	})
}
