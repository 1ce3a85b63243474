package session

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/wait"
)

// The cluster behind a client can get other data while the process runs: somebody recreates it at
// the same addresses, or restores a snapshot. Nobody reports that. etcd's client even reopens its
// watches at their old revisions, which the new data have yet to reach.

// probeInterval is how often a client without leases looks for other data.
const probeInterval = 10 * time.Second

var errClusterReplaced = errors.New("the cluster was recreated or restored from a snapshot; fencing tokens may restart")

// Probe sends an empty linearizable read, and checks whose data the answer comes from.
func (e *Engine) Probe(ctx context.Context) (*pb.ResponseHeader, error) {
	before := e.lastHeader.Load()
	finish := e.beginProbe()
	r, err := e.Etcd.Get(ctx, QuorumCheckKey, clientv3.WithKeysOnly())
	finish(err)
	if err != nil {
		return nil, err
	}
	e.observeHeader(before, r.Header)
	return r.Header, nil
}

// checkSameCluster sends a probe when a view has lost its watch, before the view reads its keys again. The watch may have
// been lost because the cluster was recreated. The view's context has ended then.
func (e *Engine) checkSameCluster(ctx context.Context) error {
	tctx, cancel := context.WithTimeout(ctx, RequestTimeout)
	defer cancel()
	if _, err := e.Probe(tctx); err != nil && !IsDenied(err) { // a user may be allowed to read only the view's keys
		return err
	}
	return ctx.Err()
}

// observeHeader compares the answer to a linearizable request with before, the newest answer when that
// request was sent. If the cluster has other data, all sessions have ended when heard returns.
func (e *Engine) observeHeader(before, now *pb.ResponseHeader) {
	if !e.lastHeader.CompareAndSwap(before, now) || before == nil || (now.ClusterId == before.ClusterId && now.Revision >= before.Revision) {
		return
	}
	e.onClusterReplaced()
}

// onClusterReplaced ends all sessions and renews all copies, because the cluster has other data.
func (e *Engine) onClusterReplaced() {
	e.Log.Warn("all locks and leases are lost", "why", errClusterReplaced)
	e.mu.Lock()
	keepers, views := slices.Collect(maps.Values(e.keepers)), slices.Collect(maps.Values(e.views))
	e.mu.Unlock()
	for _, k := range keepers {
		if s, _ := k.Current(); s != nil {
			s.End(errClusterReplaced)
		}
	}
	for _, v := range views {
		v.invalidate()
	}
}

// probeLoop probes while any view is open, for clients that hold nothing.
func (e *Engine) probeLoop() {
	for last := e.lastHeader.Load(); wait.Sleep(e.Context, probeInterval); last = e.lastHeader.Load() {
		e.mu.Lock()
		wanted := len(e.views) > 0
		e.probing = wanted
		e.mu.Unlock()
		if !wanted {
			return
		}
		if e.lastHeader.Load() != last {
			continue // a session's quorum check has compared them already
		}
		ctx, cancel := context.WithTimeout(e.Context, RequestTimeout)
		if _, err := e.Probe(ctx); err != nil {
			e.Log.Debug("no response to a probe", "error", err)
		}
		cancel()
	}
}
