package inprocess

import (
	"context"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/server/v3/etcdserver"

	"github.com/quorate/quorate/internal/wait"
)

// A Handover delays a member's new writes while a healthy leader transfers its leadership. raft silently drops
// proposals during a transfer, and their callers could not know whether a retry is safe. The zero value delays nothing.
type Handover struct {
	delay    atomic.Pointer[writeDelay] // nil if no transfer is announced
	inFlight atomic.Int64
}

type writeDelay struct {
	ctx    context.Context
	cancel context.CancelFunc
}

// Begin delays new writes until End, for limit at most, and not beyond memberCtx. It never extends a running delay.
func (h *Handover) Begin(memberCtx context.Context, limit time.Duration) {
	ctx, cancel := context.WithTimeout(memberCtx, limit)
	if h.active() != nil || !h.delay.CompareAndSwap(nil, &writeDelay{ctx, cancel}) {
		cancel()
	}
}

// End lets the delayed writes proceed.
func (h *Handover) End() {
	if d := h.delay.Swap(nil); d != nil {
		d.cancel()
	}
}

// active returns the running delay, or nil.
func (h *Handover) active() *writeDelay {
	d := h.delay.Load()
	if d != nil && d.ctx.Err() != nil {
		h.delay.CompareAndSwap(d, nil)
		return nil
	}
	return d
}

// Active reports whether writes are delayed.
func (h *Handover) Active() bool { return h.active() != nil }

// Drain waits until no write is in flight, the delay has ended, or ctx is done.
func (h *Handover) Drain(ctx context.Context) {
	for h.inFlight.Load() > 0 && h.Active() && wait.Sleep(ctx, time.Millisecond) {
	}
}

// Wait returns nil once the running delay, if any, has ended. It fails only with ctx's error.
func (h *Handover) Wait(ctx context.Context) error {
	d := h.active()
	if d == nil {
		return nil
	}
	select {
	case <-d.ctx.Done():
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// AwaitLeader returns at once, unless a handover has left s without a leader. It then waits for the next one, for an
// election timeout at most. A renewal that finds no leader would sleep for that whole time in etcd. s is nil while the
// member starts.
func (h *Handover) AwaitLeader(ctx context.Context, s *etcdserver.EtcdServer) {
	if s == nil || !h.Active() {
		return
	}
	if changed := s.LeaderChangedNotify(); s.Leader() == 0 {
		select {
		case <-changed:
		case <-time.After(s.Cfg.ElectionTimeout()):
		case <-ctx.Done():
		}
	}
}

// EnterWrite waits while writes are delayed, and then counts one as in flight. Unless it fails, the caller must call
// LeaveWrite.
func (h *Handover) EnterWrite(ctx context.Context) error {
	for {
		h.inFlight.Add(1) // before the check, so that each write is either delayed or seen by Drain
		if !h.Active() {
			return nil
		}
		h.inFlight.Add(-1)
		if err := h.Wait(ctx); err != nil {
			return err
		}
	}
}

// LeaveWrite ends a write.
func (h *Handover) LeaveWrite() { h.inFlight.Add(-1) }

// afterHandover makes the call f, which appends to the raft log, when no handover delays it.
func afterHandover[T any](ctx context.Context, h *Handover, f func() (T, error)) (v T, err error) {
	if h != nil {
		if err := h.EnterWrite(ctx); err != nil {
			return v, err
		}
		defer h.LeaveWrite()
	}
	return f()
}
