package embed

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"time"

	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.uber.org/zap"

	"github.com/quorate/quorate/embed/internal/etcdpatch"
	"github.com/quorate/quorate/embed/internal/inprocess"
	"github.com/quorate/quorate/embed/memberdir"
	"github.com/quorate/quorate/internal/disk"
	"github.com/quorate/quorate/internal/problem"
)

// SaveSnapshot writes all data of this member into a new file at path, as `etcdctl snapshot save` does, but without
// the database's free pages. It contacts no peer. The file is synced and read back before SaveSnapshot returns; after
// an error no file is left. A member that has never caught up waits for up to 5 s, and then fails with [ErrSnapshot].
//
// SaveSnapshot fails with [ErrNoSpace] if the file would leave less than twice [Config.MinFreeBytes] free. It aborts
// when ctx is done or the member stops. It is throttled while clients write: under constant writes, a snapshot of
// 500 MiB takes a minute or two.
func (m *Member) SaveSnapshot(ctx context.Context, path string) (memberdir.SnapshotFacts, error) {
	return m.createSnapshotFile(ctx, path, m.srv.AppliedIndex)
}

// SaveSnapshotNow is SaveSnapshot without throttling, so writes are slower meanwhile.
func (m *Member) SaveSnapshotNow(ctx context.Context, path string) (memberdir.SnapshotFacts, error) {
	return m.createSnapshotFile(ctx, path, func() uint64 { return 0 })
}

// createSnapshotFile writes a snapshot to the new file path. It is throttled while the counter writes grows.
func (m *Member) createSnapshotFile(ctx context.Context, path string, writes func() uint64) (memberdir.SnapshotFacts, error) {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return memberdir.SnapshotFacts{}, fmt.Errorf("write snapshot: %w", err)
	}
	f.Close()
	facts, err := m.saveSnapshot(ctx, path, writes)
	if err != nil {
		os.Remove(path)
		return memberdir.SnapshotFacts{}, err
	}
	return facts, nil
}

func (m *Member) saveSnapshot(ctx context.Context, path string, writes func() uint64) (facts memberdir.SnapshotFacts, err error) {
	ctx, cancel := m.withLifetime(ctx)
	defer cancel()
	if err := m.checkKnownData(ctx); err != nil {
		return facts, err
	}
	throttle := memberdir.NewThrottle(ctx, writes)
	var content memberdir.Content
	m.cfg.dir().ReadAhead(ctx, throttle)
	err = m.withSnapshotTx(ctx, nil, func(tx snapshotTx) error {
		inUse := tx.db.SizeInUse()
		throttle.Urgent = func() bool { return grewTooMuch(inUse, tx.db.SizeInUse(), m.cfg.QuotaBytes) }
		content, err = memberdir.CopyDB(tx, path, m.snapshotSpaceCheck(path, inUse), throttle)
		return err
	})
	throttle.Urgent = nil
	if errors.Is(err, ErrDamaged) && m.isReplaceable() { // a checksum of the current keys may never show it
		m.srv.GoAttach(func() { m.etcdLogger().Fatal(unreadableDB, zap.Error(err)) })
	}
	if err != nil {
		return facts, fmt.Errorf("write snapshot: %w", err)
	}
	return memberdir.FinishSnapshot(ctx, path, content, throttle)
}

// isReplaceable reports whether the other voters are a majority without this member.
func (m *Member) isReplaceable() bool {
	voters := slices.DeleteFunc(m.Members(), func(x MemberInfo) bool { return x.Learner })
	return len(voters) >= 3 || m.Status().Learner
}

// grewTooMuch reports whether the database has grown so much during a snapshot that it should finish soon. Freed
// pages are not reused until then. before and now are bytes in use.
func grewTooMuch(before, now, quota int64) bool {
	headroom := quota - before
	if quota < 0 {
		headroom = before // there is no quota
	}
	return now-before > headroom/16
}

// SendSnapshot streams a snapshot to w straight from the database, for a disk without space for a file. Meanwhile the
// database file grows with each write, so w should be fast. If w stalls while a defragmentation waits, SendSnapshot
// interrupts the write. For that, w needs a SetWriteDeadline method, as connections have.
func (m *Member) SendSnapshot(ctx context.Context, w io.Writer) error {
	ctx, cancel := m.withLifetime(ctx)
	defer cancel()
	if err := m.checkKnownData(ctx); err != nil {
		return err
	}
	interrupt := func() {
		if c, ok := w.(interface{ SetWriteDeadline(time.Time) error }); ok {
			c.SetWriteDeadline(time.Now())
		}
	}
	return m.withSnapshotTx(ctx, interrupt, func(tx snapshotTx) error {
		sum := sha256.New()
		if _, err := tx.WriteTo(io.MultiWriter(contextWriter{ctx, w, tx.RecordProgress}, sum)); err != nil {
			return fmt.Errorf("send snapshot: %w", err)
		}
		if _, err := w.Write(sum.Sum(nil)); err != nil {
			return fmt.Errorf("send snapshot: %w", err)
		}
		return nil
	})
}

// Revision returns the store's revision, which grows by one with each write.
func (m *Member) Revision() int64 { return m.srv.KV().Rev() }

// contextWriter fails once ctx is done, and calls onWrite after each write.
type contextWriter struct {
	ctx     context.Context
	w       io.Writer
	onWrite func()
}

func (c contextWriter) Write(p []byte) (int, error) {
	if c.ctx.Err() != nil {
		return 0, context.Cause(c.ctx)
	}
	defer c.onWrite()
	return c.w.Write(p)
}

// withLifetime returns a child of ctx that is also cancelled when the member stops.
func (m *Member) withLifetime(ctx context.Context) (_ context.Context, cancel func()) {
	ctx, cancelCause := context.WithCancelCause(ctx)
	stop := context.AfterFunc(m.ctx, func() { cancelCause(context.Cause(m.ctx)) })
	return ctx, func() { stop(); cancelCause(nil) }
}

// snapshotTx is a read transaction that holds off defragmentation.
type snapshotTx struct {
	memberdir.Tx
	*inprocess.ActiveSnapshot
	db backend.Backend
}

// withSnapshotTx calls do with a read transaction that blocks no other call. do must return when ctx is done, and ctx
// must be cancelled when the member stops. interrupt, if not nil, aborts a stalled reader that blocks defragmentation.
func (m *Member) withSnapshotTx(ctx context.Context, interrupt func(), do func(snapshotTx) error) error {
	c, err := m.gates.Defrag.BeginSnapshot(ctx, interrupt)
	if err != nil {
		return err
	}
	return m.runSnapshotTx(c, do)
}

// runSnapshotTx is withSnapshotTx for a snapshot that has passed the defragmentation gate. It ends c.
func (m *Member) runSnapshotTx(c *inprocess.ActiveSnapshot, do func(snapshotTx) error) (err error) {
	defer c.End()
	if !m.gates.Store.Acquire() {
		return ErrStopped
	}
	defer m.gates.Store.Release()
	var db backend.Backend
	var snap backend.Snapshot
	etcdpatch.WithDatabase(m.srv, func(be backend.Backend) {
		db = be
		err = m.catchStorePanic(func() error { snap = be.Snapshot(); return nil }) // Snapshot commits first
	})
	if err != nil {
		return err
	}
	defer snap.Close()
	tx, ok := snap.(memberdir.Tx)
	if !ok {
		return fmt.Errorf("etcd's snapshot is a %T, which cannot be read", snap)
	}
	return do(snapshotTx{tx, c, db})
}

// snapshotSpaceCheck returns a function that checks whether the rest of a file of size bytes fits on the disk.
func (m *Member) snapshotSpaceCheck(path string, size int64) func(written int64) error {
	if m.guard.minFree < 0 {
		return func(int64) error { return nil }
	}
	return func(written int64) error {
		free, err := memberdir.FreeBytes(path)
		if need := max(0, size-written) + 2*m.guard.minFree; err == nil && free < need {
			return problem.Refuse(ErrNoSpace, "snapshot-space", "there is not enough space for a snapshot",
				fmt.Sprintf("%d MiB are free; the snapshot and the reserve for writes need %d MiB", free>>20, need>>20),
				disk.SpaceAdvice(m.cfg.Dir, nil))
		}
		return nil
	}
}
