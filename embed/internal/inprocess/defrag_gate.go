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
	// maxDefragDuration is enough for a database of the default quota on a disk that writes 1 MB/s.
	maxDefragDuration = 10 * time.Minute

	// snapshotStallTimeout is how long a snapshot may make no progress while a defragmentation waits.
	snapshotStallTimeout = 10 * time.Second
)

// DefragGate keeps defragmentation from overlapping with snapshots. bbolt cannot close a file that is being read, and
// etcd takes all its locks before it tries. All reads and writes would then wait for the snapshot's reader, which may
// be a paused process. So a defragmentation waits here, before etcd takes any lock.
type DefragGate struct {
	mu        sync.Mutex
	snapshots map[*ActiveSnapshot]struct{}
	running   bool
	waiting   int           // defragmentations, which take priority over new snapshots
	changed   chan struct{} // closed when a field above changes; nil if nobody waits

	started, finished atomic.Int64 // defragmentations; each blocks all reads, even on a healthy disk
	lastStart         atomic.Pointer[time.Time]
}

// An ActiveSnapshot is a snapshot that is reading the database file.
type ActiveSnapshot struct {
	gate         *DefragGate
	lastProgress atomic.Int64 // in Unix nanoseconds
	abort        func()       // nil if the snapshot has no reader that could stall
}

var (
	errSnapshotActive = errors.New("the database cannot be defragmented while a snapshot is being saved or sent to a member; " +
		"try again when that has finished")
	ErrSnapshotAborted = fmt.Errorf("the snapshot was aborted: its reader stalled for %v while a defragmentation was waiting", snapshotStallTimeout)
)

// Begin waits until no snapshot is active, and blocks new ones until end is called. It gives up before the deadline of
// ctx, so that the caller learns the reason.
func (g *DefragGate) Begin(ctx context.Context) (end func(), err error) {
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

// BeginSnapshot waits until no defragmentation is running or waiting, and blocks new ones until the snapshot ends.
// abort is called if the snapshot stalls while a defragmentation waits.
func (g *DefragGate) BeginSnapshot(ctx context.Context, abort func()) (*ActiveSnapshot, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for g.running || g.waiting > 0 {
		if err := g.wait(ctx); err != nil {
			return nil, fmt.Errorf("wait for the database file: %w", err)
		}
	}
	return g.add(abort), nil
}

// TryBeginSnapshot is like BeginSnapshot, for a snapshot that already reads the file. It fails during a
// defragmentation, which would wait for the snapshot.
func (g *DefragGate) TryBeginSnapshot(abort func()) (s *ActiveSnapshot, ok bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.running {
		return nil, false
	}
	return g.add(abort), true
}

func (g *DefragGate) add(abort func()) *ActiveSnapshot {
	s := &ActiveSnapshot{gate: g, abort: abort}
	s.RecordProgress()
	if g.snapshots == nil {
		g.snapshots = map[*ActiveSnapshot]struct{}{}
	}
	g.snapshots[s] = struct{}{}
	return s
}

// RecordProgress must be called whenever the reader has consumed a chunk.
func (s *ActiveSnapshot) RecordProgress() { s.lastProgress.Store(time.Now().UnixNano()) }

func (s *ActiveSnapshot) End() {
	s.gate.mu.Lock()
	defer s.gate.mu.Unlock()
	delete(s.gate.snapshots, s)
	s.gate.broadcast()
}

// wait releases the lock until something changes, for a second at most.
func (g *DefragGate) wait(ctx context.Context) error {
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

func (g *DefragGate) broadcast() {
	if g.changed != nil {
		close(g.changed)
		g.changed = nil
	}
}

func (g *DefragGate) abortStalled() {
	for s := range g.snapshots {
		if s.abort != nil && time.Since(time.Unix(0, s.lastProgress.Load())) >= snapshotStallTimeout {
			s.abort()
		}
	}
}

// MayHaveDelayed reports whether a defragmentation may have delayed a read. finished is the result of Count when the
// read started.
func (g *DefragGate) MayHaveDelayed(finished int64) bool {
	since := g.lastStart.Load()
	return g.started.Load() > finished && since != nil && time.Since(*since) < maxDefragDuration
}

// SnapshotError returns err, or ErrSnapshotAborted as a gRPC status if the snapshot that uses ctx was aborted.
func SnapshotError(ctx context.Context, err error) error {
	if err != nil && context.Cause(ctx) == ErrSnapshotAborted {
		return status.Error(codes.Aborted, ErrSnapshotAborted.Error())
	}
	return err
}

// progressStream is an in-process snapshot stream that records each sent chunk as progress.
type progressStream struct {
	grpc.ServerStreamingServer[pb.SnapshotResponse]
	snapshot *ActiveSnapshot
}

func (s progressStream) Send(r *pb.SnapshotResponse) error {
	defer s.snapshot.RecordProgress()
	return s.ServerStreamingServer.Send(r)
}

// Running reports whether a defragmentation is in progress.
func (g *DefragGate) Running() bool { return g.finished.Load() < g.started.Load() }

// Count returns how many defragmentations have finished.
func (g *DefragGate) Count() int64 { return g.finished.Load() }
