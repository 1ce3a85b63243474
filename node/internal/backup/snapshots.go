// Package backup takes and restores the snapshots of a node. In a cluster, a restore writes the snapshot's keys in one
// etcd transaction. On a single node, a restore normally replaces the data on disk.
//
// If locks are held, a single node also prefers to restore by a transaction, because the locks then stay held. But some
// keys, such as those of queues and topics, can be restored only by replacing the data. The method transactionSuffices
// chooses between a transaction and a replacement.
package backup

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

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/embed/memberdir"
	"github.com/quorate/quorate/internal/disk"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node/internal/datadir"
	"github.com/quorate/quorate/node/internal/diagnosis"
	"github.com/quorate/quorate/node/internal/env"
	"github.com/quorate/quorate/node/internal/events"
	"github.com/quorate/quorate/node/internal/replace"
	"github.com/quorate/quorate/recipes"
)

// Node is what a Backup needs of the core.
type Node interface {
	Status() diagnosis.Status
	Etcd() *clientv3.Client
	Started() *recipes.Client
	Member() *embed.Member
	CaughtUp(*embed.Member) bool
	UseData(context.Context) (end func(), err error)
	Change(context.Context, env.Change) error
	State() bootstrap.State
	AwaitService()
}

// A Runner says when the node has another member, and when that one serves.
type Runner interface {
	Current() (*embed.Member, <-chan struct{})
	Ready() <-chan struct{}
}

// Backup takes, lists, deletes and restores the snapshots of one node. Code that changes snapshots calls
// UseData first.
type Backup struct {
	*env.Env
	Node
	Runner Runner
	Seen   func() int64                                  // the highest revision that the members of other nodes have shown to this process
	Every  time.Duration                                 // see node.Snapshots
	Copy   func(context.Context, replace.Snapshot) error // see node.Config.CopySnapshot; may be nil

	copies   atomic.Pointer[copier]
	saves    atomic.Int64 // how often a person has saved a snapshot
	problems atomic.Pointer[[]problem.Problem]
	unshared atomic.Pointer[problem.Problem] // about kept data; see findUnshared
	noRoom   atomic.Pointer[problem.Problem]
	kept     keptList
	reads    atomic.Pointer[string]    // the name of the snapshot that a restore is reading
	holders  atomic.Pointer[time.Time] // until when a restore waits for old leases; nil if no restore waits

	recovering atomic.Pointer[problem.Problem] // set while RecoverWAL waits for old leases
}

// Save takes a snapshot that stays until it is removed.
func (n *Backup) Save(ctx context.Context) (replace.Snapshot, error) {
	if err := n.catchUp(ctx); err != nil {
		return replace.Snapshot{}, err
	}
	defer n.saves.Add(1)
	return n.take(ctx, true)
}

// take takes a snapshot. The file gets its name only after it was read back whole, and only then
// are old snapshots deleted.
func (n *Backup) take(ctx context.Context, saved bool) (replace.Snapshot, error) {
	return n.takeBy(ctx, saved, (*embed.Member).SaveSnapshot)
}

// takeNow takes a snapshot that is never deleted automatically. It does not pause for client writes,
// because a restore is waiting for it.
func (n *Backup) takeNow(ctx context.Context) (replace.Snapshot, error) {
	return n.takeBy(ctx, true, (*embed.Member).SaveSnapshotNow)
}

// A saver writes a member's snapshot into a file.
type saver func(m *embed.Member, ctx context.Context, path string) (memberdir.SnapshotFacts, error)

func (n *Backup) takeBy(ctx context.Context, saved bool, save saver) (in replace.Snapshot, err error) {
	end, err := n.UseData(ctx)
	if err != nil {
		return in, err
	}
	defer end()
	tmp, found, err := n.write(ctx, save)
	if err != nil {
		return in, err
	}
	f := datadir.Snapshot{Revision: found.Revision, At: time.Now().UTC().Truncate(time.Minute), Saved: saved}
	in = replace.Snapshot{Name: f.Name(), Path: n.Dir.Snapshot(f.Name()), Time: f.At, Revision: f.Revision, Size: found.Size, Saved: saved}
	if err := os.Rename(tmp, in.Path); err != nil {
		return in, replace.DirFailed(n.Dir, err)
	}
	if err := disk.SyncDir(n.Dir.Snapshots()); err != nil {
		return in, replace.DirFailed(n.Dir, err)
	}
	n.noteFailure(nil, 0)
	n.Events.Add(events.Event{Type: "snapshot_taken", Name: in.Path, Text: fmt.Sprintf("a snapshot was taken: %s, %d bytes", in.Path, in.Size)})
	if files, err := n.listFiles(); err == nil {
		n.Dir.DropSnapshots(datadir.Surplus(files), n.Log)
	}
	return in, nil
}

// write writes a snapshot under a temporary name.
func (n *Backup) write(ctx context.Context, save saver) (tmp string, found memberdir.SnapshotFacts, err error) {
	m := n.Member()
	if m == nil {
		return "", found, n.noData("take a snapshot of", "peer snapshot save")
	}
	if err := os.MkdirAll(n.Dir.Snapshots(), 0o700); err != nil {
		return "", found, replace.DirFailed(n.Dir, err)
	}
	n.Dir.MakeRoom(m.Status().DBInUse+2*diagnosis.MinFreeBytes, n.Log)
	tmp = n.Dir.NewSnapshot()
	if err := os.Remove(tmp); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", found, replace.DirFailed(n.Dir, err)
	}
	found, err = save(m, ctx, tmp)
	return tmp, found, err
}

// Send writes a snapshot to w, from a temporary file that is unlinked first, so a slow reader or a
// crash leaves nothing behind.
func (n *Backup) Send(ctx context.Context, w io.Writer) error {
	if err := n.catchUp(ctx); err != nil {
		return err
	}
	f, err := n.unnamed(ctx)
	if m := n.Member(); errors.Is(err, embed.ErrNoSpace) && m != nil {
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

func (n *Backup) unnamed(ctx context.Context) (*os.File, error) {
	end, err := n.UseData(ctx)
	if err != nil {
		return nil, err
	}
	defer end()
	tmp, _, err := n.write(ctx, (*embed.Member).SaveSnapshot)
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

// listFiles returns the existing snapshots, newest first.
func (n *Backup) listFiles() ([]datadir.Snapshot, error) {
	files, err := n.Dir.ListSnapshots()
	if err != nil {
		return nil, replace.DirFailed(n.Dir, err)
	}
	return files, nil
}

// List returns the snapshots, newest first. Former ones come after all others.
func (n *Backup) List() ([]replace.Snapshot, error) {
	files, err := n.listFiles()
	if err != nil {
		return nil, err
	}
	former, err := n.Dir.FormerSnapshots()
	if err != nil {
		return nil, replace.DirFailed(n.Dir, err)
	}
	all := []replace.Snapshot{}
	for i, f := range append(files, former...) {
		path := n.Dir.Snapshot(f.Name())
		if i >= len(files) {
			path = n.Dir.FormerSnapshot(f.Name())
		}
		fi, err := os.Stat(path)
		if err != nil {
			continue // the file has just been removed
		}
		all = append(all, replace.Snapshot{Name: f.Name(), Path: path, Time: f.At, Revision: f.Revision, Size: fi.Size(), Saved: f.Saved, Former: i >= len(files)})
	}
	return all, nil
}

// Check reads the snapshot of that name.
func (n *Backup) Check(name string) (replace.Snapshot, error) {
	if _, ok := datadir.ParseSnapshot(name); !ok {
		return replace.Snapshot{}, n.unknown(name, nil)
	}
	in, _, err := replace.CheckSnapshot(n.Dir.FindSnapshot(name))
	return in, err
}

// Remove removes the snapshot or the kept data of that name.
func (n *Backup) Remove(ctx context.Context, name string) error {
	if read := n.reads.Load(); read != nil && *read == name {
		return &problem.Error{Problem: problem.Problem{Code: "snapshot-used", What: "the snapshot " + name + " is in use", Why: "its data is being restored right now", Do: "remove it afterwards"}, Err: embed.ErrSnapshot}
	}
	end, err := n.UseData(ctx)
	if err != nil {
		return err
	}
	defer end()
	if datadir.IsKept(name) {
		err = n.Dir.RemoveKept(name)
		n.findUnshared()
		n.kept.refresh(n.Dir)
	} else if _, ok := datadir.ParseSnapshot(name); ok {
		err = os.Remove(n.Dir.FindSnapshot(name))
	} else {
		return n.unknown(name, nil)
	}
	if errors.Is(err, fs.ErrNotExist) {
		return n.unknown(name, err)
	}
	if err != nil {
		return replace.DirFailed(n.Dir, err)
	}
	return nil
}

func (n *Backup) unknown(name string, err error) error {
	why := "there is no snapshot of that name in " + n.Dir.Snapshots()
	if strings.ContainsRune(name, filepath.Separator) {
		why = "the argument must be the name of one of this node's snapshots, not a path"
	}
	return &problem.Error{Problem: problem.Problem{Code: "snapshot-missing", What: "no snapshot " + problem.Word(name), Why: why, Do: "see peer snapshot ls"}, Err: errors.Join(embed.ErrSnapshot, err)}
}

// noData refuses a command that needs the data of a member, on a node that has none.
func (n *Backup) noData(to, command string) error {
	if by := n.Status().ServedBy; by != "" {
		return &problem.Error{Problem: problem.Problem{Code: "no-data", What: "this node has no data to " + to, Why: "it is a proxy node, and forwards requests to " + by, Do: "on " + by + ": " + command}, Err: embed.ErrSnapshot}
	}
	return &problem.Error{Problem: problem.Problem{Code: "no-data", What: "there is nothing to " + to, Why: "no member runs on this node", Do: "see peer status, which says what it waits for"}, Err: embed.ErrSnapshot}
}

const (
	catchUpWait = 5 * time.Second // for this node's member to reach the cluster's revision
	othersWait  = 2 * time.Second // for an answer of another member
)

// catchUp waits until this node's member has every write that the process has seen. Other members
// serve the process while the local member is cut off or is copying the data, so the local member
// may lack some writes.
//
// If no other member runs, catchUp returns nil: this member's data may be the only data left. A member
// that is slow to answer still runs.
func (n *Backup) catchUp(ctx context.Context) error {
	m := n.Member()
	seen := n.Seen()
	if m == nil || m.Revision() >= seen || hasMajority(ctx, m.Client(), catchUpWait) || m.Revision() >= seen {
		return nil
	}
	served := n.OtherMemberRuns() || hasMajority(ctx, n.Etcd(), othersWait)
	switch {
	case ctx.Err() != nil:
		return fmt.Errorf("wait for this node's member to catch up: %w", context.Cause(ctx))
	case !served:
		n.Log.Warn("the snapshot lacks the last writes, and no other member is reachable", "revision", m.Revision(), "seen", seen)
		return nil
	case m.Revision() >= seen:
		return nil
	}
	return behind(m, seen)
}

// hasMajority reports whether a linearizable read on c succeeds in time. The member that answers
// has then applied every acknowledged write.
func hasMajority(ctx context.Context, c *clientv3.Client, within time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	_, err := c.Get(ctx, "\x00", clientv3.WithCountOnly())
	return err == nil
}

func behind(m *embed.Member, seen int64) error {
	return &problem.Error{Err: embed.ErrSnapshot, Problem: problem.Problem{Code: "snapshot-behind", What: "a snapshot of this node would lack writes that its programs have made",
		Why: fmt.Sprintf("its member is partitioned or is still catching up: it has revision %d of %d", m.Revision(), seen),
		Do:  "on another voter: peer snapshot save; or see peer status, and try again later; to save this older data anyway, restart the node first"}}
}

// Receive writes an uploaded snapshot into a file.
func (n *Backup) Receive(body io.Reader) (path string, err error) {
	if err := os.MkdirAll(n.Dir.Snapshots(), 0o700); err != nil {
		return "", replace.DirFailed(n.Dir, err)
	}
	f, err := n.Dir.TempSnapshot()
	if err != nil {
		return "", replace.DirFailed(n.Dir, err)
	}
	defer f.Close()
	for {
		if free, err := disk.Look(n.Dir.Snapshots()); err == nil && free.Bytes < 2*diagnosis.MinFreeBytes {
			return f.Name(), &problem.Error{Problem: problem.Problem{Code: "restore-space", What: "there is not enough space for the snapshot", Why: "writes would be rejected soon", Do: disk.Room(n.Dir.Snapshots(), nil)}, Err: embed.ErrSnapshot}
		}
		_, err := io.CopyN(f, body, 1<<20)
		if err == io.EOF {
			return f.Name(), nil
		}
		if err != nil {
			return f.Name(), replace.DirFailed(n.Dir, err)
		}
	}
}
