package formation

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/cluster-test/bench/figure"
	"github.com/quorate/quorate/cluster-test/rig"
	"github.com/quorate/quorate/cluster-test/slowsync"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes/schedule"
)

// startOnDevices gives each node a device for its data, and starts them.
func (t *trio) startOnDevices(ctx context.Context) (devices []rig.Device, err error) {
	for _, b := range t.nodes {
		devices = append(devices, rig.Device(b.Data()))
	}
	if err := rig.All(devices, rig.Device.Make); err != nil {
		return nil, err
	}
	if err := t.start(t.nodes...); err != nil {
		return nil, err
	}
	return devices, t.ready(ctx)
}

// mostWritten returns the most bytes that one of the devices took while run ran.
func mostWritten(devices []rig.Device, run func() error) (most float64, err error) {
	before := make([]rig.Counters, len(devices))
	for i, d := range devices {
		if before[i], err = d.Counters(); err != nil {
			return 0, err
		}
	}
	if err := run(); err != nil {
		return 0, err
	}
	for i, d := range devices {
		after, err := d.Counters()
		if err != nil {
			return 0, err
		}
		most = max(most, after.WrittenBytes-before[i].WrittenBytes)
	}
	return most, nil
}

// smallPuts makes n puts of 100 bytes at that interval, and returns how long each took.
func smallPuts(ctx context.Context, socket string, n int, every time.Duration) (took []time.Duration, err error) {
	c, err := dialEtcd(socket)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	for i := range n {
		began := time.Now()
		if _, err := c.Put(ctx, fmt.Sprint("key/", i%100), strings.Repeat("v", 100)); err != nil {
			return nil, err
		}
		took = append(took, time.Since(began))
		if err := pause(ctx, every-took[i]); err != nil {
			return nil, err
		}
	}
	return took, nil
}

// kibPerPut measures one put a second for two minutes.
func kibPerPut(ctx context.Context, socket string, devices []rig.Device) (float64, error) {
	const puts = 120
	if err := pause(ctx, 5*time.Second); err != nil { // the last writes of the cluster's formation must not count
		return 0, err
	}
	written, err := mostWritten(devices, func() error {
		_, err := smallPuts(ctx, socket, puts, time.Second)
		return err
	})
	return written / 1024 / puts, err
}

// wearOfPuts compares three nodes with three members of stock etcd, which never compact.
func wearOfPuts(ctx context.Context, s *site) ([]figure.Row, error) {
	t, err := s.newTrio()
	if err != nil {
		return nil, err
	}
	defer t.end()
	devices, err := t.startOnDevices(ctx)
	if err != nil {
		return nil, err
	}
	ours, err := kibPerPut(ctx, etcdSocket(t.nodes[0]), devices)
	if err != nil {
		return nil, err
	}
	t.kill()
	cluster, err := s.newStock(ctx, 3)
	if err != nil {
		return nil, err
	}
	defer cluster.Remove()
	for i, m := range cluster {
		m.Dir = filepath.Join(string(devices[i]), "stock")
	}
	if err := cluster.Start(ctx); err != nil {
		return nil, err
	}
	stock, err := kibPerPut(ctx, cluster[0].Socket, devices)
	row := figure.AtMost("written for a put of 100 bytes, at one a second", ours, "KiB", 14, "") // as docs/sizing.md says
	return []figure.Row{row.Beside(stock)}, err
}

// wearOfDay measures three nodes with 100 MiB and an empty job each minute, and projects that to a day.
func wearOfDay(ctx context.Context, s *site) ([]figure.Row, error) {
	const minutes = 18 // two compactions
	t, err := s.newTrio()
	if err != nil {
		return nil, err
	}
	defer t.end()
	devices, err := t.startOnDevices(ctx)
	if err != nil {
		return nil, err
	}
	if err := fillLarge(ctx, etcdSocket(t.nodes[0]), 0, 100); err != nil {
		return nil, err
	}
	var runs atomic.Int64
	var jobs sync.WaitGroup
	defer jobs.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for _, b := range t.nodes {
		c, err := node.Dial(ctx, b.Socket())
		if err != nil {
			return nil, err
		}
		defer c.Close(ctx)
		jobs.Go(func() { // the count of runs shows a failure
			_ = schedule.Run(ctx, c, "tidy", schedule.Every(time.Minute), func(context.Context, *schedule.Job) error { runs.Add(1); return nil })
		})
	}
	if err := errors.Join(pause(ctx, 2*time.Minute), rig.All(t.nodes, backdateSnapshot)); err != nil {
		return nil, err
	}
	written, err := mostWritten(devices, func() error { return pause(ctx, minutes*time.Minute) })
	if err == nil && runs.Load() < minutes {
		err = fmt.Errorf("the job ran only %d times", runs.Load())
	}
	return []figure.Row{figure.AtMost("written in a day with an empty job a minute and 100 MiB", written/1e6*24*60/minutes, "MB", 300, "")}, err
}

// backdateSnapshot makes the node's first snapshot years old. If the node sees a change, it takes the next one during
// the measurement, and not hours later.
func backdateSnapshot(b *rig.Daemon) error {
	files, _ := filepath.Glob(filepath.Join(b.Data(), "snapshots", "*.db"))
	year := regexp.MustCompile(`\d{4}(\d{4}T)`)
	if len(files) != 1 || !year.MatchString(files[0]) {
		return fmt.Errorf("%s has the snapshots %q, want one with a date", b.Name, files)
	}
	return os.Rename(files[0], year.ReplaceAllString(files[0], "2020$1"))
}

// lonePut measures for how many syncs a put waits if no other is under way.
func lonePut(ctx context.Context, s *site) ([]figure.Row, error) {
	const syncTime = 30 * time.Millisecond
	disk := slowsync.Taking(syncTime)
	defer disk.Close()
	t, err := s.newTrio()
	if err != nil {
		return nil, err
	}
	defer t.end()
	for _, b := range t.nodes {
		b.Disk = disk
	}
	if err := t.start(t.nodes...); err != nil {
		return nil, err
	}
	leader, _, err := t.awaitLeader(ctx)
	if err != nil {
		return nil, err
	}
	took, err := smallPuts(ctx, etcdSocket(leader), 400, 130*time.Millisecond)
	syncs := float64(figure.Quantile(took, 0.95)) / float64(syncTime)
	return []figure.Row{figure.AtMost("a lone put with syncs of 30 ms", syncs, "syncs", 1.5, "p95")}, err
}
