package formation

import (
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/quorate/quorate/cluster-test/bench/figure"
	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/node"
)

const (
	backupMiB    = 500
	backupPuts   = 3000 // beside a snapshot, and as many beside none
	restoreRuns  = 10
	idleWatching = 20 * time.Second
)

// Backup measures what snapshots and a restore cost a node alone, in about four minutes.
func Backup(ctx context.Context, say func(format string, args ...any)) ([]figure.Row, error) {
	dir, err := os.MkdirTemp("", "q")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	n, err := node.Start(ctx, node.Config{DataDir: dir, Snapshots: node.Snapshots{Every: time.Second},
		EtcdConfig: func(e *embed.EtcdConfig) { e.QuotaBackendBytes = 4 << 30 }})
	if err != nil {
		return nil, err
	}
	defer n.Close()
	restore, err := restores(ctx, n)
	if err != nil {
		return nil, err
	}
	say("restored %d times, p50 %s", restoreRuns, ms(figure.Quantile(restore, 0.5)))
	written, err := unwritten(ctx, n)
	if err != nil {
		return nil, err
	}
	say("%d bytes of snapshots written while idle", written)
	value := strings.Repeat("x", 1<<20)
	for i := range backupMiB {
		for tries := 1; ; tries++ { // a busy machine loses one now and then
			_, err := n.Etcd().Put(ctx, fmt.Sprint("big/", i), value)
			if err == nil {
				break
			}
			if tries == 10 || ctx.Err() != nil {
				return nil, fmt.Errorf("write %d MiB: %w", backupMiB, err)
			}
		}
	}
	began := time.Now()
	if _, err := n.SaveSnapshot(ctx); err != nil {
		return nil, err
	}
	quiet := time.Since(began)
	say("a snapshot took %.1f s, without a write", quiet.Seconds())
	var during, beside, took []time.Duration
	for len(during) < backupPuts {
		done := make(chan error, 1)
		go func() {
			began := time.Now()
			_, err := n.SaveSnapshot(ctx)
			took = append(took, time.Since(began))
			done <- err
		}()
		before := len(during)
		for saving := true; saving; {
			if during, err = timed(ctx, n, during); err != nil {
				return nil, err
			}
			select {
			case err := <-done:
				if err != nil {
					return nil, err
				}
				saving = false
			default:
			}
		}
		for range len(during) - before { // in turns, for what else the machine does
			if beside, err = timed(ctx, n, beside); err != nil {
				return nil, err
			}
		}
		all, err := n.Snapshots()
		if err != nil {
			return nil, err
		}
		for _, in := range all {
			if err := n.RemoveSnapshot(ctx, in.Name); err != nil {
				return nil, err
			}
		}
		say("%d of %d writes beside a snapshot", len(during), backupPuts)
	}
	with, without := figure.Milliseconds(figure.Quantile(during, 0.99)), figure.Milliseconds(figure.Quantile(beside, 0.99))
	return []figure.Row{
		figure.AtMost(fmt.Sprintf("writes beside a snapshot of %d MiB, to those beside none", backupMiB), with/without, "x", 1.5, "p99"),
		figure.Print("writes beside a snapshot, p99", with, "ms").Beside(without),
		figure.Print("that snapshot, and one without a write", figure.Quantile(took, 0.5).Seconds(), "s").Beside(quiet.Seconds()),
		figure.AtMost("restore of a node alone, until writes go on", figure.Milliseconds(figure.Quantile(restore, 0.5)), "ms", 1000, "p50"),
		figure.AtMost(fmt.Sprintf("written by snapshots in %v without a write", idleWatching), float64(written), "bytes", 0, ""),
	}, nil
}

func timed(ctx context.Context, n *node.Node, times []time.Duration) ([]time.Duration, error) {
	began := time.Now()
	_, err := n.Etcd().Put(ctx, "k", "v")
	return append(times, time.Since(began)), err
}

// restores takes the time in which a writer waits while the node gets other data.
func restores(ctx context.Context, n *node.Node) (times []time.Duration, err error) {
	for range restoreRuns {
		if _, err := n.Etcd().Put(ctx, "k", "v"); err != nil {
			return nil, err
		}
		in, err := n.SaveSnapshot(ctx)
		if err != nil {
			return nil, err
		}
		began := time.Now()
		if _, err := n.Restore(ctx, in.Name); err != nil {
			return nil, err
		}
		if _, err := n.Etcd().Put(ctx, "k", "v"); err != nil {
			return nil, err
		}
		times = append(times, time.Since(began))
	}
	return times, nil
}

// unwritten counts the bytes of the snapshots that an idle node takes.
func unwritten(ctx context.Context, n *node.Node) (written int64, err error) {
	if _, err := n.SaveSnapshot(ctx); err != nil {
		return 0, err
	}
	before := time.Now()
	if err := pause(ctx, idleWatching); err != nil {
		return 0, err
	}
	for e, err := range n.Events(ctx, node.EventOptions{Backlog: true}) {
		if err != nil {
			return 0, err
		}
		if fi, err := os.Stat(e.Name); e.Type == "snapshot_taken" && e.Time.After(before) && err == nil {
			written += fi.Size()
		}
	}
	return written, nil
}
