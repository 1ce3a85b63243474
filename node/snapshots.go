package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/embed/memberdir"
	"github.com/quorate/quorate/internal/durable"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node/internal/datadir"
)

// SnapshotInfo is one snapshot of a node's data: a file of the form that etcdctl snapshot
// save writes.
type SnapshotInfo struct {
	Name     string    `json:"name"`           // of the file
	Path     string    `json:"path"`           // where it is, as the node sees it
	Time     time.Time `json:"time"`           // when it was taken, by the node's clock at that time
	Revision int64     `json:"revision"`       // the highest revision in its data; the newest snapshot has the highest Revision
	Size     int64     `json:"size"`           // bytes
	Saved    bool      `json:"saved"`          // it was taken on demand, and stays until it is removed
	Etcd     string    `json:"etcd,omitempty"` // the etcd version of its cluster; set only by CheckSnapshot
}

// Snapshot writes a snapshot of this node's data to w, as etcdctl snapshot save does. It needs no
// quorum. The snapshot is first written into DataDir, so that a slow w delays nothing. If there is
// no room for that, w gets the snapshot straight from the database. The database file then grows
// with each write until w has the whole snapshot. The snapshot contains the same writes as a
// snapshot from [Node.SaveSnapshot].
func (n *Node) Snapshot(ctx context.Context, w io.Writer) error {
	if err := n.snapshots.catchUp(ctx); err != nil {
		return err
	}
	return n.snapshots.send(ctx, w)
}

// SaveSnapshot takes a snapshot of this node's data into DataDir/snapshots. Unlike automatic
// snapshots, this one stays until RemoveSnapshot removes it. SaveSnapshot needs no quorum. Before
// it returns, it reads the file back from the disk and verifies it. It returns an error that wraps
// [github.com/quorate/quorate/embed.ErrNoSpace] if there is no room for the file.
//
// The snapshot has every write that was acknowledged to this node. While the local member is cut
// off, other members acknowledge the node's writes, so the local member may lack some. SaveSnapshot
// then waits up to 5 s for it to catch up. If the member does not catch up, the error wraps
// [ErrSnapshot]. But if no other member answers, SaveSnapshot saves what the local member has.
func (n *Node) SaveSnapshot(ctx context.Context) (SnapshotInfo, error) {
	if err := n.snapshots.catchUp(ctx); err != nil {
		return SnapshotInfo{}, err
	}
	return n.snapshots.take(ctx, true)
}

// Snapshots lists the snapshots in DataDir/snapshots, newest first.
func (n *Node) Snapshots() ([]SnapshotInfo, error) { return n.snapshots.list() }

// RemoveSnapshot removes the snapshot of that name.
func (n *Node) RemoveSnapshot(ctx context.Context, name string) error {
	return n.snapshots.remove(ctx, name)
}

// CheckSnapshot reads the whole file at path, a snapshot of this or any other etcd, and says what
// it holds. The error wraps [ErrSnapshot] if the file is damaged or cut short.
func CheckSnapshot(path string) (SnapshotInfo, error) {
	in, _, err := checkSnapshot(path)
	return in, err
}

func checkSnapshot(path string) (in SnapshotInfo, facts memberdir.SnapshotFacts, err error) {
	if facts, err = memberdir.CheckSnapshot(path); err != nil {
		return in, facts, err
	}
	abs, err := filepath.Abs(path)
	if err != nil {
		return in, facts, fmt.Errorf("resolve %s: %w", path, err)
	}
	in = SnapshotInfo{Name: filepath.Base(abs), Path: abs, Revision: facts.Revision, Size: facts.Size, Etcd: facts.Version}
	if f, ok := datadir.ParseSnapshot(in.Name); ok {
		in.Time, in.Saved = f.At, f.Saved
	} else if fi, err := os.Stat(abs); err == nil {
		in.Time = fi.ModTime().UTC()
	}
	return in, facts, nil
}

// snapshots takes, lists and deletes the snapshots of one node. turn is a lock, as a channel of
// capacity 1: code that changes snapshots takes it first.
type snapshots struct {
	n        *Node
	every    time.Duration
	dir      datadir.Dir // set once Start has locked the data directory
	turn     chan struct{}
	problems atomic.Pointer[[]Problem]
	reads    atomic.Pointer[string] // the name of the snapshot that a restore is reading
}

func newSnapshots(n *Node) *snapshots {
	return &snapshots{n: n, every: n.cfg.Snapshots.Every, turn: make(chan struct{}, 1)}
}

func (s *snapshots) begin(ctx context.Context) (end func(), err error) {
	select {
	case s.turn <- struct{}{}:
		return func() { <-s.turn }, nil
	case <-ctx.Done():
		return nil, fmt.Errorf("wait for another snapshot: %w", context.Cause(ctx))
	}
}

// take takes a snapshot. The file gets its name only after it was read back whole, and only then
// are old snapshots deleted.
func (s *snapshots) take(ctx context.Context, saved bool) (SnapshotInfo, error) {
	return s.takeBy(ctx, saved, (*embed.Member).SaveSnapshot)
}

// takeNow takes a snapshot that is never deleted automatically. It does not pause for client writes,
// because a restore is waiting for it.
func (s *snapshots) takeNow(ctx context.Context) (SnapshotInfo, error) {
	return s.takeBy(ctx, true, (*embed.Member).SaveSnapshotNow)
}

// A saver writes a member's snapshot into a file.
type saver func(m *embed.Member, ctx context.Context, path string) (memberdir.SnapshotFacts, error)

func (s *snapshots) takeBy(ctx context.Context, saved bool, save saver) (in SnapshotInfo, err error) {
	end, err := s.begin(ctx)
	if err != nil {
		return in, err
	}
	defer end()
	tmp, facts, err := s.write(ctx, save)
	if err != nil {
		return in, err
	}
	f := datadir.Snapshot{Revision: facts.Revision, At: time.Now().UTC().Truncate(time.Minute), Saved: saved}
	in = SnapshotInfo{Name: f.Name(), Path: s.dir.Snapshot(f.Name()), Time: f.At, Revision: f.Revision, Size: facts.Size, Saved: saved}
	if err := os.Rename(tmp, in.Path); err != nil {
		return in, s.failed(err)
	}
	if err := durable.SyncDir(s.dir.Snapshots()); err != nil {
		return in, s.failed(err)
	}
	s.tell(nil, 0)
	s.n.events.add(Event{Type: "snapshot_taken", Name: in.Path, Text: fmt.Sprintf("a snapshot was taken: %s, %d bytes", in.Path, in.Size)})
	if files, err := s.files(); err == nil {
		s.drop(datadir.Surplus(files))
	}
	return in, nil
}

// write writes a snapshot under a temporary name.
func (s *snapshots) write(ctx context.Context, save saver) (tmp string, facts memberdir.SnapshotFacts, err error) {
	m, _ := s.n.runner.current()
	if m == nil {
		return "", facts, s.noData("take a snapshot of", "peer snapshot save")
	}
	if err := os.MkdirAll(s.dir.Snapshots(), 0o700); err != nil {
		return "", facts, s.failed(err)
	}
	s.makeRoom(m.Status().DBInUse)
	tmp = s.dir.NewSnapshot()
	if err := os.Remove(tmp); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", facts, s.failed(err)
	}
	facts, err = save(m, ctx, tmp)
	return tmp, facts, err
}

// send writes a snapshot to w, from a temporary file that is unlinked first, so a slow reader or a
// crash leaves nothing behind.
func (s *snapshots) send(ctx context.Context, w io.Writer) error {
	f, err := s.unnamed(ctx)
	if m, _ := s.n.runner.current(); errors.Is(err, embed.ErrNoSpace) && m != nil {
		return m.SendSnapshot(ctx, w)
	}
	if err != nil {
		return err
	}
	defer f.Close()
	if _, err := io.Copy(writerUntil{ctx, w}, f); err != nil {
		return fmt.Errorf("send snapshot: %w", err)
	}
	return nil
}

func (s *snapshots) unnamed(ctx context.Context) (*os.File, error) {
	end, err := s.begin(ctx)
	if err != nil {
		return nil, err
	}
	defer end()
	tmp, _, err := s.write(ctx, (*embed.Member).SaveSnapshot)
	if err != nil {
		return nil, err
	}
	defer os.Remove(tmp)
	return os.Open(tmp)
}

type writerUntil struct {
	ctx context.Context
	w   io.Writer
}

func (u writerUntil) Write(p []byte) (int, error) {
	if u.ctx.Err() != nil {
		return 0, context.Cause(u.ctx)
	}
	return u.w.Write(p)
}

// makeRoom removes snapshots until size bytes fit without stopping writes, or until no
// removable snapshot is left.
func (s *snapshots) makeRoom(size int64) {
	files, err := s.files()
	if err != nil {
		return
	}
	for _, f := range datadir.Spare(files) {
		if free, err := memberdir.FreeBytes(s.dir.Snapshots()); err != nil || free >= size+2*minFreeBytes {
			return
		}
		s.drop([]datadir.Snapshot{f})
	}
}

func (s *snapshots) drop(files []datadir.Snapshot) {
	for _, f := range files {
		if err := os.Remove(s.dir.Snapshot(f.Name())); err != nil {
			s.n.log.Warn("remove an old snapshot", "err", err)
		}
	}
}

// files returns the existing snapshots, newest first.
func (s *snapshots) files() ([]datadir.Snapshot, error) {
	files, err := s.dir.ListSnapshots()
	if err != nil {
		return nil, s.failed(err)
	}
	return files, nil
}

func (s *snapshots) list() ([]SnapshotInfo, error) {
	files, err := s.files()
	if err != nil {
		return nil, err
	}
	all := []SnapshotInfo{}
	for _, f := range files {
		path := s.dir.Snapshot(f.Name())
		fi, err := os.Stat(path)
		if err != nil {
			continue // the file has just been removed
		}
		all = append(all, SnapshotInfo{Name: f.Name(), Path: path, Time: f.At, Revision: f.Revision, Size: fi.Size(), Saved: f.Saved})
	}
	return all, nil
}

// check reads the snapshot of that name.
func (s *snapshots) check(name string) (SnapshotInfo, error) {
	if _, ok := datadir.ParseSnapshot(name); !ok {
		return SnapshotInfo{}, s.unknown(name, nil)
	}
	return CheckSnapshot(s.dir.Snapshot(name))
}

func (s *snapshots) remove(ctx context.Context, name string) error {
	if read := s.reads.Load(); read != nil && *read == name {
		return &Error{Problem: Problem{Code: "snapshot-used", What: "the snapshot " + name + " is in use", Why: "its data is being restored right now", Do: "remove it afterwards"}, Err: ErrSnapshot}
	}
	end, err := s.begin(ctx)
	if err != nil {
		return err
	}
	defer end()
	if datadir.IsKept(name) {
		err = s.dir.RemoveKept(name)
	} else if _, ok := datadir.ParseSnapshot(name); ok {
		err = os.Remove(s.dir.Snapshot(name))
	} else {
		return s.unknown(name, nil)
	}
	if errors.Is(err, fs.ErrNotExist) {
		return s.unknown(name, err)
	}
	if err != nil {
		return s.failed(err)
	}
	return nil
}

func (s *snapshots) unknown(name string, err error) error {
	why := "there is no snapshot of that name in " + s.dir.Snapshots()
	if strings.ContainsRune(name, filepath.Separator) {
		why = "the argument must be the name of one of this node's snapshots, not a path"
	}
	return &Error{Problem: Problem{Code: "snapshot-missing", What: "no snapshot " + problem.Word(name), Why: why, Do: "see peer snapshot ls"}, Err: errors.Join(ErrSnapshot, err)}
}

func (s *snapshots) failed(err error) error {
	return &Error{Problem: Problem{Code: "snapshot-dir", What: "the directory of snapshots cannot be used", Why: err.Error(), Do: problem.Writable(s.dir.Snapshots(), err)}, Err: errors.Join(ErrSnapshot, err)}
}

// noData refuses a command that needs the data of a member, on a node that has none.
func (s *snapshots) noData(to, command string) error {
	if by := s.n.Status().ServedBy; by != "" {
		return &Error{Problem: Problem{Code: "no-data", What: "this node has no data to " + to, Why: "it has no member: " + by + " serves it", Do: "on " + by + ": " + command}, Err: ErrSnapshot}
	}
	return &Error{Problem: Problem{Code: "no-data", What: "there is nothing to " + to, Why: "no member runs on this node", Do: "see peer status, which says what it waits for"}, Err: ErrSnapshot}
}
