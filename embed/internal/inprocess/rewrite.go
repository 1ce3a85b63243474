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
	// maxDefragDuration is the longest time allowed for a rewrite of the database file. It is
	// enough for a database of the default quota on a disk that writes a megabyte a
	// second.
	maxDefragDuration = 10 * time.Minute

	// snapshotStallTimeout is how long a copy may make no progress while a rewrite waits.
	snapshotStallTimeout = 10 * time.Second
)

// Rewrites keeps rewrites (defragmentation) of the database file from overlapping with copies of
// it. bolt cannot close a file that is being read, and etcd takes all its locks before it tries
// to close the file. All reads and writes would then wait for the reader, which may be a paused
// process. So a rewrite waits here, before any lock of etcd's is taken.
type Rewrites struct {
	mu        sync.Mutex
	snapshots map[*FileCopy]struct{} // under way
	running   bool                   // the file is being rewritten
	waiting   int                    // waiting rewrites; no copy begins before them
	changed   chan struct{}          // closed when a field above changes; nil if nobody waits

	started, finished atomic.Int64              // counts of rewrites; a rewrite blocks all reads, even on a healthy disk
	lastStart         atomic.Pointer[time.Time] // when the last rewrite began
}

// A FileCopy is a copy of the database under way.
type FileCopy struct {
	gate         *Rewrites
	lastProgress atomic.Int64 // when the reader last made progress, in nanoseconds
	abort        func()       // ends a copy that waits for its reader; nil if the copy has no reader
}

var (
	errSnapshotActive = errors.New("the database cannot be defragmented while a snapshot is being saved or sent to a member; try again when that has finished")
	ErrCutOff         = fmt.Errorf("the snapshot was aborted: its reader stalled for %v while a defragmentation was waiting", snapshotStallTimeout)
)

// Begin waits until no copy is running, and blocks new copies until end is called. It gives up
// before the deadline of ctx, so that the caller learns the reason.
func (g *Rewrites) Begin(ctx context.Context) (end func(), err error) {
	if deadline, ok := ctx.Deadline(); ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, time.Until(deadline)*3/4, errSnapshotActive)
		defer cancel()
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.waiting++
	defer func() {
		g.waiting--
		g.broadcast()
	}()
	for g.running || len(g.snapshots) > 0 {
		g.abortStalled()
		if err := g.wait(ctx); err != nil {
			return nil, err
		}
	}
	g.running = true
	now := time.Now()
	g.lastStart.Store(&now)
	g.started.Add(1)
	return func() {
		g.finished.Add(1)
		g.mu.Lock()
		defer g.mu.Unlock()
		g.running = false
		g.broadcast()
	}, nil
}

// Copying waits until no rewrite is running or waiting, and blocks rewrites until the copy has
// ended. cut is called if the copy stalls while a rewrite waits.
func (g *Rewrites) Copying(ctx context.Context, abort func()) (*FileCopy, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for g.running || g.waiting > 0 {
		if err := g.wait(ctx); err != nil {
			return nil, fmt.Errorf("wait for the database file: %w", err)
		}
	}
	return g.add(abort), nil
}

// CopiedAlready is like Copying, for a copy that already reads the file. It fails during a
// rewrite, because that rewrite would wait for the copy.
func (g *Rewrites) CopiedAlready(abort func()) (s *FileCopy, ok bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.running {
		return nil, false
	}
	return g.add(abort), true
}

func (g *Rewrites) add(abort func()) *FileCopy {
	s := &FileCopy{gate: g, abort: abort}
	s.GoesOn()
	if g.snapshots == nil {
		g.snapshots = map[*FileCopy]struct{}{}
	}
	g.snapshots[s] = struct{}{}
	return s
}

// GoesOn records progress. It is called whenever the reader has read a part of the copy.
func (s *FileCopy) GoesOn() { s.lastProgress.Store(time.Now().UnixNano()) }

func (s *FileCopy) End() {
	s.gate.mu.Lock()
	defer s.gate.mu.Unlock()
	delete(s.gate.snapshots, s)
	s.gate.broadcast()
}

// wait releases the lock until something changes, for a second at most.
func (g *Rewrites) wait(ctx context.Context) error {
	if g.changed == nil {
		g.changed = make(chan struct{})
	}
	changed := g.changed
	g.mu.Unlock()
	defer g.mu.Lock()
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

func (g *Rewrites) broadcast() {
	if g.changed != nil {
		close(g.changed)
		g.changed = nil
	}
}

// abortStalled ends copies whose reader has stopped reading.
func (g *Rewrites) abortStalled() {
	for s := range g.snapshots {
		if s.abort != nil && time.Since(time.Unix(0, s.lastProgress.Load())) >= snapshotStallTimeout {
			s.abort()
		}
	}
}

// Excuse reports whether a rewrite may have delayed a read. ended is the result
// of Count when the read began.
func (g *Rewrites) Excuse(finished int64) bool {
	since := g.lastStart.Load()
	return g.started.Load() > finished && since != nil && time.Since(*since) < maxDefragDuration
}

// CutOff returns err, or ErrCutOff as a gRPC status if the copy that uses ctx was aborted.
func CutOff(ctx context.Context, err error) error {
	if err != nil && context.Cause(ctx) == ErrCutOff {
		return status.Error(codes.Aborted, ErrCutOff.Error())
	}
	return err
}

// progressStream is a snapshot stream to a reader in this process. It records each sent part as
// progress.
type progressStream struct {
	grpc.ServerStreamingServer[pb.SnapshotResponse]
	snapshot *FileCopy
}

func (s progressStream) Send(r *pb.SnapshotResponse) error {
	defer s.snapshot.GoesOn()
	return s.ServerStreamingServer.Send(r)
}

// Running reports whether the file is being rewritten.
func (g *Rewrites) Running() bool { return g.finished.Load() < g.started.Load() }

// Count returns how many rewrites have ended.
func (g *Rewrites) Count() int64 { return g.finished.Load() }
