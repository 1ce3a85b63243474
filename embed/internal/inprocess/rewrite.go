package inprocess

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

const (
	// rewriteMost is the longest time allowed for a rewrite of the database file. It is
	// enough for a database of the default quota on a disk that writes a megabyte a
	// second.
	rewriteMost = 10 * time.Minute

	// copyStill is how long a copy may make no progress while a rewrite waits.
	copyStill = 10 * time.Second
)

// Rewrites keeps rewrites (defragmentation) of the database file from overlapping with copies of
// it. bolt cannot close a file that is being read, and etcd takes all its locks before it tries
// to close the file. All reads and writes would then wait for the reader, which may be a paused
// process. So a rewrite waits here, before any lock of etcd's is taken.
type Rewrites struct {
	mu      sync.Mutex
	copies  map[*FileCopy]struct{} // under way
	busy    bool                   // the file is being rewritten
	waiting int                    // waiting rewrites; no copy begins before them
	changed chan struct{}          // closed when a field above changes; nil if nobody waits

	begun, ended atomic.Int64              // counts of rewrites; a rewrite blocks all reads, even on a healthy disk
	since        atomic.Pointer[time.Time] // when the last rewrite began
}

// A FileCopy is a copy of the database under way.
type FileCopy struct {
	of    *Rewrites
	taken atomic.Int64 // when the reader last made progress, in nanoseconds
	cut   func()       // ends a copy that waits for its reader; nil if the copy has no reader
}

var (
	errFileRead = errors.New("the database cannot be defragmented while a snapshot is being saved or sent to a member; try again when that has finished")
	ErrCutOff   = fmt.Errorf("the snapshot was aborted: its reader stalled for %v while a defragmentation was waiting", copyStill)
)

// Begin waits until no copy is running, and blocks new copies until end is called. It gives up
// before the deadline of ctx, so that the caller learns the reason.
func (r *Rewrites) Begin(ctx context.Context) (end func(), err error) {
	if last, ok := ctx.Deadline(); ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, time.Until(last)*3/4, errFileRead)
		defer cancel()
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.waiting++
	defer func() {
		r.waiting--
		r.tell()
	}()
	for r.busy || len(r.copies) > 0 {
		r.cutStill()
		if err := r.wait(ctx); err != nil {
			return nil, err
		}
	}
	r.busy = true
	now := time.Now()
	r.since.Store(&now)
	r.begun.Add(1)
	return func() {
		r.ended.Add(1)
		r.mu.Lock()
		defer r.mu.Unlock()
		r.busy = false
		r.tell()
	}, nil
}

// Copying waits until no rewrite is running or waiting, and blocks rewrites until the copy has
// ended. cut is called if the copy stalls while a rewrite waits.
func (r *Rewrites) Copying(ctx context.Context, cut func()) (*FileCopy, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for r.busy || r.waiting > 0 {
		if err := r.wait(ctx); err != nil {
			return nil, fmt.Errorf("wait for the database file: %w", err)
		}
	}
	return r.add(cut), nil
}

// CopiedAlready is like Copying, for a copy that already reads the file. It fails during a
// rewrite, because that rewrite would wait for the copy.
func (r *Rewrites) CopiedAlready(cut func()) (c *FileCopy, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.busy {
		return nil, false
	}
	return r.add(cut), true
}

func (r *Rewrites) add(cut func()) *FileCopy {
	c := &FileCopy{of: r, cut: cut}
	c.GoesOn()
	if r.copies == nil {
		r.copies = map[*FileCopy]struct{}{}
	}
	r.copies[c] = struct{}{}
	return c
}

// GoesOn records progress. It is called whenever the reader has read a part of the copy.
func (c *FileCopy) GoesOn() { c.taken.Store(time.Now().UnixNano()) }

func (c *FileCopy) End() {
	c.of.mu.Lock()
	defer c.of.mu.Unlock()
	delete(c.of.copies, c)
	c.of.tell()
}

// wait releases the lock until something changes, for a second at most.
func (r *Rewrites) wait(ctx context.Context) error {
	if r.changed == nil {
		r.changed = make(chan struct{})
	}
	changed := r.changed
	r.mu.Unlock()
	defer r.mu.Lock()
	t := time.NewTimer(time.Second)
	defer t.Stop()
	select {
	case <-changed:
	case <-t.C:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	return nil
}

func (r *Rewrites) tell() {
	if r.changed != nil {
		close(r.changed)
		r.changed = nil
	}
}

// cutStill ends copies whose reader has stopped reading.
func (r *Rewrites) cutStill() {
	for c := range r.copies {
		if c.cut != nil && time.Since(time.Unix(0, c.taken.Load())) >= copyStill {
			c.cut()
		}
	}
}

// Excuse reports whether a rewrite may have delayed a read. ended is the result
// of Count when the read began.
func (r *Rewrites) Excuse(ended int64) bool {
	since := r.since.Load()
	return r.begun.Load() > ended && since != nil && time.Since(*since) < rewriteMost
}

// CutOff returns err, or ErrCutOff as a gRPC status if the copy that uses ctx was aborted.
func CutOff(ctx context.Context, err error) error {
	if err != nil && context.Cause(ctx) == ErrCutOff {
		return status.Error(codes.Aborted, ErrCutOff.Error())
	}
	return err
}

// takenParts is a snapshot stream to a reader in this process. It records each sent part as
// progress.
type takenParts struct {
	grpc.ServerStreamingServer[pb.SnapshotResponse]
	of *FileCopy
}

func (s takenParts) Send(r *pb.SnapshotResponse) error {
	defer s.of.GoesOn()
	return s.ServerStreamingServer.Send(r)
}

// Running reports whether the file is being rewritten.
func (r *Rewrites) Running() bool { return r.ended.Load() < r.begun.Load() }

// Count returns how many rewrites have ended.
func (r *Rewrites) Count() int64 { return r.ended.Load() }
