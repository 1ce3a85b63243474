package formation

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/cluster-test/bench/figure"
	"github.com/quorate/quorate/cluster-test/rig"
	"github.com/quorate/quorate/node"
)

// capped runs a program with at most 512 MiB of anonymous memory. The kernel counts each private writable mapping
// against that limit, touched or not. So the threads' stacks, which Go hardly uses, are made small.
var capped = []string{"prlimit", fmt.Sprint("--data=", 512<<20), fmt.Sprint("--stack=", 256<<10)}

// fullMemory measures the peak of anonymous memory in three capped nodes, while they fill a default database, heal one
// of them by a copy, boot, and serve.
func fullMemory(ctx context.Context, s *site) (rows []figure.Row, err error) {
	t, err := s.newTrio()
	if err != nil {
		return nil, err
	}
	defer t.end()
	for _, b := range t.nodes {
		b.Machine = capped
	}
	damaged := t.nodes[2]
	most := 0.0
	for _, phase := range []struct {
		name         string
		prepare, run func() error
	}{
		{
			"fill",
			func() error { return t.start(t.nodes...) },
			func() error { return fillLarge(ctx, etcdSocket(t.nodes[0]), 0, 512) },
		}, {
			"heal",
			func() error { return t.restartWithFlip(damaged) },
			func() error { return awaitHealed(ctx, damaged) },
		}, {
			"boot and serve",
			func() error { t.kill(); return t.start(t.nodes...) },
			func() error { return rig.All(t.nodes, func(b *rig.Daemon) error { return readFilled(ctx, b) }) },
		},
	} {
		if err := phase.prepare(); err != nil {
			return nil, err
		}
		peak, err := t.peakDuring(ctx, phase.run)
		if err == nil {
			err = t.ready(ctx) // no node has died of the cap
		}
		if err != nil {
			return nil, fmt.Errorf("%s: %w", phase.name, err)
		}
		status, err := damaged.Remote().Status(ctx)
		if err != nil {
			return nil, err
		}
		s.say("%s: %.0f MiB, with a database of %d MiB", phase.name, peak, status.Etcd.DBSize>>20)
		most = max(most, peak)
	}
	return []figure.Row{figure.AtMost("full database, peak of anonymous memory", most, "MiB", 512, "")}, nil
}

func etcdSocket(b *rig.Daemon) string { return filepath.Join(b.Dir, "etcd.sock") }

// peakDuring returns the most anonymous memory that any node had while run ran, in MiB.
func (t *trio) peakDuring(ctx context.Context, run func() error) (peak float64, err error) {
	ctx, cancel := context.WithCancel(ctx)
	var sampling sync.WaitGroup
	sampling.Go(func() {
		for pause(ctx, 20*time.Millisecond) == nil {
			for _, b := range t.nodes {
				mib, _ := figure.AnonymousMiB(b.Pid()) // run notices a node that has ended
				peak = max(peak, mib)
			}
		}
	})
	err = run()
	cancel()
	sampling.Wait()
	return peak, err
}

// readFilled reads all that fillLarge has written, a thousand keys at a time.
func readFilled(ctx context.Context, b *rig.Daemon) error {
	if err := retry(ctx, b.Ready); err != nil {
		return err
	}
	c, err := client(b)
	if err != nil {
		return err
	}
	defer c.Close()
	for n, more := 0, true; more && err == nil; n++ {
		err = retry(ctx, func(ctx context.Context) error {
			r, err := c.Get(ctx, fmt.Sprintf("fill/%07d", n), clientv3.WithPrefix())
			more = err == nil && len(r.Kvs) > 0
			return err
		})
	}
	return err
}

// restartWithFlip changes values in the node's database. The node loads that database before it heals, which takes
// more memory than a file that it cannot open.
func (t *trio) restartWithFlip(b *rig.Daemon) error {
	b.Off()
	f, err := os.OpenFile(filepath.Join(b.Data(), "etcd/member/snap/db"), os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	const at = 100 << 20
	part := make([]byte, 1<<20)
	if _, err := f.ReadAt(part, at); err != nil {
		return err
	}
	if _, err := f.WriteAt(bytes.ReplaceAll(part, []byte("vvvvvvvv"), []byte("vvvvwvvv")), at); err != nil {
		return err
	}
	return t.start(b)
}

func awaitHealed(ctx context.Context, b *rig.Daemon) error {
	return retry(ctx, func(ctx context.Context) error {
		s, err := b.Remote().Status(ctx)
		votes := slices.ContainsFunc(s.Members, func(m node.MemberStatus) bool { return m.ID == s.ID && m.Role == "voter" })
		healed := s.Healed != nil && votes && s.ServedBy == ""
		if err == nil && !healed {
			return fmt.Errorf("%s has not healed: %v", b.Name, s.Problems)
		}
		return err
	})
}
