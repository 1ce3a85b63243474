package rig

import (
	"context"
	"errors"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/node"
)

// compact compacts the whole history ten times a second. So every watch that was interrupted for a
// moment must start again.
func (n *Node) compact() error {
	ctx, cancel := context.WithCancel(context.Background())
	c, err := node.Dial(ctx, n.socket())
	if err != nil {
		cancel()
		return err
	}
	done, compacted := make(chan struct{}), make(chan int64, 1)
	n.compacts = func() {
		cancel()
		<-done
		c.Close(context.Background())
	}
	go func() {
		defer close(done)
		for every := time.NewTicker(100 * time.Millisecond); ctx.Err() == nil; {
			// The next compaction makes up for one that fails.
			if oldest, err := forget(ctx, c.Etcd()); err == nil && len(compacted) == 0 {
				compacted <- oldest
			}
			select {
			case <-every.C:
			case <-ctx.Done():
				every.Stop()
			}
		}
	}()
	return forgotten(ctx, c.Etcd(), compacted)
}

// forget compacts the history, and returns the oldest revision that may be left.
func forget(ctx context.Context, c *clientv3.Client) (int64, error) {
	now, err := c.Get(ctx, "now", clientv3.WithSerializable())
	if err != nil {
		return 0, err
	}
	_, err = c.Compact(ctx, now.Header.Revision)
	return now.Header.Revision, err
}

// forgotten checks that a watch from before a compaction is told that its revision is gone.
func forgotten(ctx context.Context, c *clientv3.Client, compacted <-chan int64) error {
	ctx, cancel := context.WithTimeout(ctx, probeTime)
	defer cancel()
	select {
	case oldest := <-compacted:
		if answer := <-c.Watch(ctx, "now", clientv3.WithRev(oldest-1)); answer.CompactRevision < oldest {
			return errors.New("the past is still there")
		}
		return nil
	case <-ctx.Done():
		return errors.New("no compaction has succeeded")
	}
}

// keep stops the compactions.
func (n *Node) keep() error {
	if n.compacts != nil {
		n.compacts()
		n.compacts = nil
	}
	return nil
}
