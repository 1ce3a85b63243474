package files

import (
	"context"
	"errors"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/filekeys"
	"github.com/quorate/quorate/internal/space"
	"github.com/quorate/quorate/internal/wait"
)

// keepAliveLoop renews the lease of this node's keys, and replaces it if it expires. Safety does not depend on when it
// expires: each transaction checks the keys that it relies on.
func (rep *Replicator) keepAliveLoop() {
	for try := 0; rep.ctx.Err() == nil; {
		if err := rep.renewLease(); err != nil {
			try++
			wait.Backoff(rep.ctx, try)
			continue
		}
		try = 0
		select {
		case <-time.After(rep.cfg.TTL / 3):
		case <-rep.moved:
		case <-rep.ctx.Done():
		}
	}
}

func (rep *Replicator) renewLease() error {
	ctx, cancel := context.WithTimeout(rep.ctx, requestTimeout)
	defer cancel()
	if lease := rep.lease.Load(); lease != 0 {
		_, err := rep.etcd.KeepAliveOnce(ctx, clientv3.LeaseID(lease))
		if errors.Is(err, rpctypes.ErrLeaseNotFound) {
			rep.lease.Store(0)
		}
		return err
	}
	// Revoke the lease of an earlier process of this node. Its keys list versions that may be gone, and
	// its key "next" would block the puts of other machines.
	old, err := rep.etcd.Get(ctx, filekeys.MachineKey(rep.cfg.ID()))
	if err != nil {
		return err
	}
	if len(old.Kvs) > 0 && old.Kvs[0].Lease != 0 {
		if _, err := rep.etcd.Revoke(ctx, clientv3.LeaseID(old.Kvs[0].Lease)); err != nil && !errors.Is(err, rpctypes.ErrLeaseNotFound) {
			return err
		}
	}
	granted, err := rep.etcd.Grant(space.Reserve(ctx), int64(rep.cfg.TTL/time.Second))
	if err != nil {
		return err
	}
	rep.lease.Store(int64(granted.ID))
	rep.mu.Lock()
	defer rep.mu.Unlock()
	rep.notifier.Broadcast()
	rep.wake()
	return nil
}
