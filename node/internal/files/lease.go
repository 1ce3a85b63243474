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

// keepLease renews the lease of this node's keys, and replaces a lease that has ended. Safety does not
// depend on when the lease ends: each transaction checks the keys that it relies on.
func (k *Keeper) keepLease() {
	for try := 0; k.life.Err() == nil; {
		if err := k.renewLease(); err != nil {
			try++
			wait.Backoff(k.life, try)
			continue
		}
		try = 0
		select {
		case <-time.After(k.cfg.TTL / 3):
		case <-k.moved:
		case <-k.life.Done():
		}
	}
}

func (k *Keeper) renewLease() error {
	ctx, cancel := context.WithTimeout(k.life, tryTimeout)
	defer cancel()
	if lease := k.lease.Load(); lease != 0 {
		_, err := k.etcd.KeepAliveOnce(ctx, clientv3.LeaseID(lease))
		if errors.Is(err, rpctypes.ErrLeaseNotFound) {
			k.lease.Store(0)
		}
		return err
	}
	// Revoke the lease of an earlier process of this node. Its keys list versions that may be gone, and
	// its key "next" would block the puts of other machines.
	old, err := k.etcd.Get(ctx, filekeys.MachineKey(k.cfg.ID()))
	if err != nil {
		return err
	}
	if len(old.Kvs) > 0 && old.Kvs[0].Lease != 0 {
		if _, err := k.etcd.Revoke(ctx, clientv3.LeaseID(old.Kvs[0].Lease)); err != nil && !errors.Is(err, rpctypes.ErrLeaseNotFound) {
			return err
		}
	}
	granted, err := k.etcd.Grant(space.Reserve(ctx), int64(k.cfg.TTL/time.Second))
	if err != nil {
		return err
	}
	k.lease.Store(int64(granted.ID))
	k.mu.Lock()
	defer k.mu.Unlock()
	k.news.Broadcast()
	k.poke()
	return nil
}
