// Package etcdfile reads the data of an etcd that is not a node, and writes new databases in etcd's format.
//
// [Read] takes the data directory of a stopped member, or a snapshot, and never changes it. Every etcd 3 keeps
// its keys and leases in the same form, so one reader serves them all.
//
// Programs do not need this package: they use package node.
package etcdfile

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	bolt "go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/version"
	"go.etcd.io/etcd/server/v3/lease/leasepb"
	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
	"go.etcd.io/etcd/server/v3/storage/schema"
	"google.golang.org/protobuf/proto"

	"github.com/quorate/quorate/embed/internal/boltfile"
	"github.com/quorate/quorate/embed/internal/failure"
	"github.com/quorate/quorate/embed/memberdir"
	"github.com/quorate/quorate/internal/problem"
)

// A Source says where an etcd's data is.
type Source struct {
	Path   string // a data directory, or a snapshot
	WALDir string // etcd's --wal-dir, if it had one

	// Scratch is a directory for a copy of the database, on which the end of the WAL is replayed. If it is
	// empty, nothing is replayed, so the Data may lack the last writes.
	Scratch string
}

// Data is what an etcd holds. It is valid until the function that got it returns.
type Data struct {
	Path     string // of the database
	Size     int64  // of that file
	Snapshot bool   // it is a snapshot, so later writes may be lost
	Version  string // of the etcd cluster, such as 3.5.0; empty if it has none
	Users    bool   // authentication was turned on

	// These are known only of a data directory.
	Term, Index uint64   // of the last entry of the WAL
	Followed    bool     // the member did not lead when it stopped, so another may have later writes
	Replayed    int      // how many requests were taken from the WAL
	Unreached   []string // members that neither answered nor refused a connection
	V2          []string // the keys of the v2 API
	V2Unread    error    // why an older part of the WAL could not be searched for them

	tx *bolt.Tx
}

func refuse(code, what, why, do string) error {
	return problem.Refuse(failure.ErrSnapshot, code, what, why, do)
}

// Read checks the source, and calls use with its data. No etcd can start on a directory meanwhile. Refusals wrap
// embed.ErrSnapshot.
func Read(ctx context.Context, s Source, use func(*Data) error) error {
	dir, err := findDataDir(s.Path)
	if err != nil {
		return err
	}
	d := &Data{Path: memberdir.Dir{Data: dir}.DB(), Snapshot: dir == ""}
	if d.Snapshot {
		if _, err := memberdir.CheckSnapshot(s.Path); err != nil && !errors.Is(err, failure.ErrVersion) {
			return withImportAdvice(err)
		}
		d.Path = s.Path
	}
	return d.view(d.Path, func() error {
		if err := d.check(); err != nil {
			return err
		}
		if d.Snapshot {
			return use(d)
		}
		requests, err := d.readMember(ctx, cmp.Or(s.WALDir, memberdir.Dir{Data: dir}.WAL()))
		if err != nil {
			return err
		}
		d.Replayed = len(requests)
		if d.Replayed == 0 || s.Scratch == "" {
			return use(d)
		}
		// etcd reads the history on a goroutine of its own, where corruption would end the process.
		if err := d.Changes(ctx, func(Change) error { return nil }); err != nil {
			return err
		}
		replayed := filepath.Join(s.Scratch, "replayed.db")
		defer os.Remove(replayed)
		if err := replay(ctx, d.tx, replayed, requests); errors.Is(err, failure.ErrSnapshot) {
			return err
		} else if err != nil {
			return fmt.Errorf("replay the end of etcd's WAL: %w", err)
		}
		return d.view(replayed, func() error {
			if err := d.check(); err != nil { // the WAL may have raised an alarm
				return err
			}
			return use(d)
		})
	})
}

// view keeps a database open while fn runs.
func (d *Data) view(path string, fn func() error) error {
	var fnErr error
	err := memberdir.ViewDB(path, func(tx *bolt.Tx) error {
		if err := boltfile.Check(tx); err != nil {
			return err
		}
		if tx.Bucket(schema.Key.Name()) == nil || tx.Bucket(schema.Meta.Name()) == nil {
			return errors.New("it is not an etcd database")
		}
		d.tx, d.Size = tx, tx.Size()
		fnErr = fn()
		return nil
	})
	switch {
	case errors.Is(err, bolterrors.ErrTimeout):
		return refuse("import-running", "the etcd of "+path+" is still running", "its database is locked", stopEtcdAdvice)
	case errors.Is(err, fs.ErrPermission):
		return permissionError(path, err)
	case err != nil:
		return corruptError(path, err)
	}
	return fnErr
}

func corruptError(what string, err error) error {
	return refuse("import-damaged", what+" cannot be read", err.Error(), "import the directory of another member, or a snapshot")
}

func permissionError(path string, err error) error {
	return refuse("import-source", path+" cannot be read by this user", err.Error(), "run the same command as root")
}

// withImportAdvice replaces advice that is meant for the snapshots of a node.
func withImportAdvice(err error) error {
	if p, ok := errors.AsType[*problem.Error](err); ok && p.Code == "snapshot-damaged" {
		return refuse(p.Code, p.What, p.Why, "name the data directory of a stopped etcd, or a file that etcdctl snapshot save has written")
	}
	return err
}

// findDataDir returns the data directory that path is, or that it names a part of. It returns "" for any other file.
func findDataDir(path string) (dir string, err error) {
	const advice = "name etcd's --data-dir, which has the subdirectory member, or a file that etcdctl snapshot save has written"
	path = filepath.Clean(path)
	fi, err := os.Stat(path)
	if err == nil && fi.IsDir() {
		_, err = os.ReadDir(path)
	}
	switch {
	case errors.Is(err, fs.ErrPermission):
		return "", permissionError(path, err)
	case err != nil:
		return "", refuse("import-source", "there is nothing to import at "+path, err.Error(), advice)
	}
	exists := func(path string) bool { _, err := os.Stat(path); return err == nil }
	abs, _ := filepath.Abs(path)
	for dir, up := abs, 0; up <= 3; dir, up = filepath.Dir(dir), up+1 {
		db := memberdir.Dir{Data: dir}.DB()
		if exists(db) && slices.Contains([]string{dir, filepath.Join(dir, "member"), filepath.Dir(db), db}, abs) {
			return dir, nil
		}
	}
	if !fi.IsDir() {
		return "", nil
	}
	if exists(filepath.Join(path, "member", "wal")) || (exists(filepath.Join(path, "wal")) && exists(filepath.Join(path, "snap"))) {
		return "", refuse("import-version", path+" has no etcd v3 database", "it was written by etcd 2, or its file member/snap/db is lost",
			"upgrade that etcd to 3.3, one minor version at a time, copy its keys to the v3 API with etcdctl migrate, and import it then")
	}
	entries, _ := os.ReadDir(path)
	for _, e := range entries {
		if dir := filepath.Join(path, e.Name()); exists(memberdir.Dir{Data: dir}.DB()) {
			return "", refuse("import-source", path+" is not an etcd data directory",
				"it contains one", "name that one if it is meant: "+problem.ShellQuote(dir))
		}
	}
	return "", refuse("import-source", path+" is not an etcd data directory", "it has no file member/snap/db", advice)
}

func (d *Data) get(bucket backend.Bucket, key []byte) []byte {
	if b := d.tx.Bucket(bucket.Name()); b != nil {
		return b.Get(key)
	}
	return nil
}

func (d *Data) forEach(bucket backend.Bucket, do func(k, v []byte) error) error {
	if b := d.tx.Bucket(bucket.Name()); b != nil {
		return b.ForEach(do)
	}
	return nil
}

// check reads the database's metadata, and refuses one that cannot be trusted.
func (d *Data) check() error {
	d.Version = string(d.get(schema.Cluster, schema.ClusterClusterVersionKeyName))
	d.Users = bytes.Equal(d.get(schema.Auth, schema.AuthEnabledKeyName), []byte{1})
	ours := version.Cluster(version.Version)
	for _, text := range []string{d.Version, string(d.get(schema.Meta, schema.MetaStorageVersionName))} {
		if slices.Compare(majorMinor(text), majorMinor(ours)) > 0 {
			return refuse("import-version", "the data is from etcd "+text, "this program supports versions up to "+ours,
				"update this program, or downgrade that etcd with etcdctl downgrade")
		}
	}
	return d.forEach(schema.Alarm, func(k, _ []byte) error {
		var a pb.AlarmMember
		if proto.Unmarshal(k, &a) != nil || a.Alarm != pb.AlarmType_CORRUPT {
			return nil
		}
		return refuse("import-corrupt", "that etcd has a CORRUPT alarm",
			fmt.Sprintf("the data of its member %x differs from that of the others", a.MemberID),
			"start the etcd, replace that member, run etcdctl alarm disarm, and stop the etcd again; or import a snapshot from before the alarm")
	})
}

func majorMinor(text string) []int {
	v := make([]int, 2)
	fmt.Sscanf(text, "%d.%d", &v[0], &v[1]) // what is missing counts as 0
	return v
}

// A member is an entry of etcd's list of members.
type member struct {
	ID       uint64
	Name     string
	PeerURLs []string
}

// readMember checks the WAL and the other members, and returns the requests that the database may lack.
func (d *Data) readMember(ctx context.Context, walDir string) ([]*pb.InternalRaftRequest, error) {
	var members []member
	if err := d.forEach(schema.Members, func(_, v []byte) error {
		members = append(members, member{})
		return json.Unmarshal(v, &members[len(members)-1])
	}); err != nil {
		return nil, corruptError("the members in "+d.Path, err)
	}
	var err error
	if d.Unreached, err = checkStopped(ctx, members); err != nil {
		return nil, err
	}
	if files, err := os.ReadDir(walDir); errors.Is(err, fs.ErrPermission) {
		return nil, permissionError(walDir, err)
	} else if !slices.ContainsFunc(files, func(e fs.DirEntry) bool { return filepath.Ext(e.Name()) == ".wal" }) {
		return nil, refuse("import-log", "etcd's WAL is not in "+walDir,
			"the WAL has the latest writes; perhaps that etcd kept it in a separate directory", "name etcd's own --wal-dir: --wal-dir DIR")
	}
	var applied uint64
	if v := d.get(schema.Meta, schema.MetaConsistentIndexKeyName); len(v) == 8 {
		applied = binary.BigEndian.Uint64(v)
	}
	tail, err := memberdir.ReadTail(walDir, applied)
	switch {
	case err != nil:
	case d.get(schema.MembersRemoved, []byte(strconv.FormatUint(tail.Member, 16))) != nil:
		err = fmt.Errorf("its member %x was removed from the cluster, so it lacks all later writes", tail.Member)
	case len(members) > 0 && !slices.ContainsFunc(members, func(m member) bool { return m.ID == tail.Member }):
		err = fmt.Errorf("it belongs to member %x, which the database does not list", tail.Member)
	}
	if err != nil {
		return nil, refuse("import-log", "the WAL in "+walDir+" does not continue the database", err.Error(),
			"check --wal-dir, or import the directory of another member")
	}
	if slices.Compare(majorMinor(d.Version), []int{3, 6}) < 0 { // later versions have no v2 API
		d.V2, d.V2Unread = v2Keys(filepath.Dir(d.Path), walDir)
	}
	d.Term = tail.Term
	d.Index = tail.Index
	d.Followed = tail.Followed && len(members) > 1
	return decodeWrites(tail.Entries)
}

// Compacted returns the revision of the last compaction that was begun, and of the last that was finished.
func (d *Data) Compacted() (begun, finished int64) {
	main := func(key []byte) int64 {
		if rev := d.get(schema.Meta, key); len(rev) >= 8 {
			return int64(binary.BigEndian.Uint64(rev))
		}
		return 0
	}
	return main(schema.ScheduledCompactKeyName), main(schema.FinishedCompactKeyName)
}

// A Change is one entry of the history: a version of a key, or its deletion.
type Change struct {
	Revision, Sub int64
	Deleted       bool
	KV            *mvccpb.KeyValue // of a deletion, only the key is set
}

// Changes calls do for all of the history, oldest first.
func (d *Data) Changes(ctx context.Context, do func(Change) error) error {
	var last mvcc.Revision
	return d.forEach(schema.Key, func(k, v []byte) error {
		rev := mvcc.BytesToBucketKey(k) // its panic becomes an error in view
		c := Change{Revision: rev.Main, Sub: rev.Sub, Deleted: mvcc.IsTombstone(k), KV: &mvccpb.KeyValue{}}
		err := proto.Unmarshal(v, c.KV)
		put := !c.Deleted && len(c.KV.Key) > 0
		wrongRevisions := put && (c.KV.ModRevision != rev.Main || c.KV.CreateRevision > rev.Main)
		if err == nil && (!rev.GreaterThan(last) || wrongRevisions) {
			err = errors.New("its metadata is inconsistent")
		}
		last = rev.Revision
		if err != nil {
			return corruptError(fmt.Sprintf("revision %d in %s", rev.Main, d.Path), err)
		}
		return cmp.Or(context.Cause(ctx), do(c))
	})
}

// A Lease is a lease with the TTL that it was granted, in seconds.
type Lease struct{ ID, TTL int64 }

// Leases returns the leases.
func (d *Data) Leases() (all []Lease, err error) {
	err = d.forEach(schema.Lease, func(_, v []byte) error {
		var l leasepb.Lease
		if err := proto.Unmarshal(v, &l); err != nil {
			return corruptError("a lease in "+d.Path, err)
		}
		all = append(all, Lease{l.ID, l.TTL})
		return nil
	})
	return all, err
}
