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

// SaveSnapshot writes all data of this member into a new file at the given path, as
// `etcdctl snapshot save` does, but without the free pages of the database. It asks no
// other member. The file is synced and read back before SaveSnapshot returns; after an
// error no file is left.
//
// SaveSnapshot fails with [ErrNoSpace] if the file would leave less than twice
// [Config.MinFreeBytes] free. It stops when ctx or the member ends. It pauses while clients
// write: under constant writes, a snapshot of 500 MiB takes a minute or two.
func (m *Member) SaveSnapshot(ctx context.Context, path string) (memberdir.SnapshotFacts, error) {
	return m.newSnapshot(ctx, path, m.srv.AppliedIndex)
}

// SaveSnapshotNow is SaveSnapshot without pauses, so writes are slower meanwhile.
func (m *Member) SaveSnapshotNow(ctx context.Context, path string) (memberdir.SnapshotFacts, error) {
	return m.newSnapshot(ctx, path, func() uint64 { return 0 })
}

// newSnapshot writes a snapshot to the new file path. writes returns a count of writes; newSnapshot
// pauses while that count grows.
func (m *Member) newSnapshot(ctx context.Context, path string, writes func() uint64) (memberdir.SnapshotFacts, error) {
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
	ctx, cancel := m.within(ctx)
	defer cancel()
	p := memberdir.NewThrottle(ctx, writes)
	var was memberdir.Content
	m.cfg.dir().ReadAhead(ctx, p)
	err = m.reading(ctx, nil, func(tx reader) error {
		inUse := tx.db.SizeInUse()
		p.Hurry = func() bool { return grown(inUse, tx.db.SizeInUse(), m.cfg.QuotaBytes) }
		was, err = memberdir.CopyDB(tx, path, m.roomFor(path, inUse), p)
		return err
	})
	p.Hurry = nil
	if errors.Is(err, ErrDamaged) && m.replaceable() { // a checksum of the current keys may never show it
		m.srv.GoAttach(func() { m.zap().Fatal(unreadableDB, zap.Error(err)) })
	}
	if err != nil {
		return facts, fmt.Errorf("write snapshot: %w", err)
	}
	return memberdir.FinishSnapshot(ctx, path, was, p)
}

// replaceable reports whether the other voters are a majority without this member.
func (m *Member) replaceable() bool {
	voters := slices.DeleteFunc(m.Members(), func(x MemberInfo) bool { return x.Learner })
	return len(voters) >= 3 || m.Status().Learner
}

// grown reports whether the database has grown so much during a copy that the copy should end soon.
// Freed pages are not reused until the copy ends. The parameter was is the number of bytes in use
// when the copy began.
func grown(was, now, quota int64) bool {
	room := quota - was
	if quota < 0 {
		room = was // there is no quota
	}
	return now-was > room/16
}

// SendSnapshot writes a snapshot to w straight from the database, for a disk without room for
// a file. Meanwhile the database file grows with each write, so w should be fast. If w stalls
// while the database file must be rewritten, SendSnapshot interrupts the write. For that, w
// needs a SetWriteDeadline method, as connections have.
func (m *Member) SendSnapshot(ctx context.Context, w io.Writer) error {
	ctx, cancel := m.within(ctx)
	defer cancel()
	cut := func() {
		if c, ok := w.(interface{ SetWriteDeadline(time.Time) error }); ok {
			c.SetWriteDeadline(time.Now())
		}
	}
	return m.reading(ctx, cut, func(tx reader) error {
		sum := sha256.New()
		if _, err := tx.WriteTo(io.MultiWriter(endingWriter{ctx, w, tx.GoesOn}, sum)); err != nil {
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

// endingWriter fails once ctx has ended, and calls taken after each write.
type endingWriter struct {
	ctx   context.Context
	w     io.Writer
	taken func()
}

func (e endingWriter) Write(p []byte) (int, error) {
	if e.ctx.Err() != nil {
		return 0, context.Cause(e.ctx)
	}
	defer e.taken()
	return e.w.Write(p)
}

// within returns a context that ends with ctx and with the member.
func (m *Member) within(ctx context.Context) (_ context.Context, cancel func()) {
	ctx, end := context.WithCancelCause(ctx)
	stop := context.AfterFunc(m.life, func() { end(context.Cause(m.life)) })
	return ctx, func() { stop(); end(nil) }
}

// reader is a read transaction on a database, whose file is not rewritten meanwhile.
type reader struct {
	memberdir.Tx
	*inprocess.FileCopy
	db backend.Backend
}

// reading opens a read transaction that blocks no other call. The function do must return when
// ctx ends, and ctx must end when the member ends. For cut, see Rewrites.Copying.
func (m *Member) reading(ctx context.Context, cut func(), do func(reader) error) error {
	c, err := m.gates.Rewrites.Copying(ctx, cut)
	if err != nil {
		return err
	}
	defer c.End()
	if !m.gates.Store.Enter() {
		return ErrStopped
	}
	defer m.gates.Store.Leave()
	var db backend.Backend
	var snap backend.Snapshot
	etcdpatch.WithDatabase(m.srv, func(be backend.Backend) {
		db = be
		err = m.surviving(func() error { snap = be.Snapshot(); return nil }) // Snapshot commits first
	})
	if err != nil {
		return err
	}
	defer snap.Close()
	tx, ok := snap.(memberdir.Tx)
	if !ok {
		return fmt.Errorf("etcd's snapshot is a %T, which cannot be read", snap)
	}
	return do(reader{tx, c, db})
}

// roomFor returns a function that checks whether the disk has room for the rest
// of a file of size bytes.
func (m *Member) roomFor(path string, size int64) func(written int64) error {
	if m.guard.min < 0 {
		return func(int64) error { return nil }
	}
	return func(written int64) error {
		free, err := memberdir.FreeBytes(path)
		if need := max(0, size-written) + 2*m.guard.min; err == nil && free < need {
			return problem.Refuse(ErrNoSpace, "snapshot-space", "there is not enough space for a snapshot",
				fmt.Sprintf("%d MiB are free; the snapshot and the reserve for writes need %d MiB", free>>20, need>>20),
				disk.Room(m.cfg.Dir, nil))
		}
		return nil
	}
}
