package rig

import (
	"context"
	"errors"
	"fmt"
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
	done := make(chan struct{})
	n.compacts = func() {
		cancel()
		<-done
		c.Close(context.Background())
	}
	go func() {
		defer close(done)
		for every := time.NewTicker(100 * time.Millisecond); ctx.Err() == nil; {
			forget(ctx, c.Etcd()) // the next one makes up for it
			select {
			case <-every.C:
			case <-ctx.Done():
				every.Stop()
			}
		}
	}()
	return forgotten(ctx, c.Etcd())
}

func forget(ctx context.Context, c *clientv3.Client) error {
	now, err := c.Get(ctx, "now")
	if err != nil {
		return err
	}
	_, err = c.Compact(ctx, now.Header.Revision)
	return err
}

// forgotten: a watch from a second ago is told that its revision was compacted.
func forgotten(ctx context.Context, c *clientv3.Client) error {
	ctx, cancel := context.WithTimeout(ctx, probeTime)
	defer cancel()
	before, err := c.Get(ctx, "now")
	if err != nil {
		return fmt.Errorf("read the revision: %w", err)
	}
	for ctx.Err() == nil {
		try, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
		answer := <-c.Watch(try, "now", clientv3.WithRev(before.Header.Revision))
		cancel()
		if answer.CompactRevision > before.Header.Revision {
			return nil
		}
	}
	return errors.New("the past is still there")
}

// keep stops the compactions.
func (n *Node) keep() error {
	if n.compacts != nil {
		n.compacts()
		n.compacts = nil
	}
	return nil
}
