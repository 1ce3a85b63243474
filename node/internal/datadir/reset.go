package datadir

import (
	"os"
	"slices"
	"time"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/disk"
)

// Reset moves the node's identity and data into a directory kept-…, and returns its path, or "" if
// there was nothing to move. The caller holds the lock. After an interrupted Reset, the next one
// continues under the same name.
func (d Dir) Reset(now time.Time) (retained string, err error) {
	return d.retainEntries(namesOf(essential, regenerated), now)
}

// ResetAll is Reset for a node that continues with other data. It moves the snapshots and the files too.
func (d Dir) ResetAll(now time.Time) (retained string, err error) {
	return d.retainEntries(namesOf(essential, regenerated, dataCopy), now)
}

func (d Dir) retainEntries(files []string, now time.Time) (retained string, err error) {
	hasWAL := d.WAL != "" && exists(d.ExternalWAL())
	if !hasWAL && !slices.ContainsFunc(namesOf(essential, regenerated), func(f string) bool { return exists(d.join(f)) }) {
		return "", nil
	}
	name := d.interruptedResetName()
	if name == "" {
		name = d.newRetainedName(d.clusterID(), now)
	}
	retained = d.path(dataRetained, name)
	if err := os.MkdirAll(retained, 0o700); err != nil {
		return "", Refuse("the old data cannot be retained in "+d.Path, err.Error(), "make it writable for this user", err)
	}
	if err := disk.InheritOwnerAll(d.Path, name); err != nil { // to the node's user, if root does this
		return "", err
	}
	if hasWAL {
		if err := renameAndSync(d.ExternalWAL(), d.path(walRetained, name)); err != nil {
			return "", err
		}
	}
	for _, f := range files {
		if err := d.moveEntry(f, name, false); err != nil {
			return "", err
		}
	}
	return retained, disk.SyncDir(d.Path)
}

// moveEntry moves one entry of layout into the retained directory kept, or back.
func (d Dir) moveEntry(name, retained string, back bool) error {
	from, to := d, Dir{Path: d.join(retained)}
	files, aside := d.retainedFilesPaths(retained)
	if back {
		from, to = to, from
		files, aside = aside, files
	}
	switch {
	case name == snapshotsName:
		return moveSnapshots(from, to)
	case name == filesName:
		return moveFiles(files, aside)
	case disk.IsMissing(from.join(name)):
		return nil
	}
	return renameAndSync(from.join(name), to.join(name))
}

// interruptedResetName returns the name under which an interrupted Reset has retained some files, or "".
func (d Dir) interruptedResetName() string {
	if exists(d.Member()) {
		return ""
	}
	for _, name := range slices.Backward(namesWithPrefix(d.Path, retainedPrefix)) {
		if exists(d.join(name, memberName)) && disk.IsMissing(d.join(name, stateName)) {
			return name
		}
	}
	return ""
}

// clusterID is etcd's ID of the cluster whose data is here; 0 if that is not known.
func (d Dir) clusterID() uint64 {
	if s, err := d.LoadState(); err == nil && s.EtcdCluster != 0 {
		return s.EtcdCluster
	}
	data, _ := embed.Inspect(embed.Config{Dir: d.Member(), WALDir: d.WAL})
	return data.ClusterID
}

// LastReset returns the directory that Reset made most recently, or "".
func (d Dir) LastReset() (newest string) {
	var at time.Time
	for _, name := range namesWithPrefix(d.Path, retainedPrefix) {
		fi, err := os.Stat(d.join(name))
		if err == nil && exists(d.join(name, memberName)) && fi.ModTime().After(at) {
			newest, at = d.join(name), fi.ModTime()
		}
	}
	return newest
}

// HadPeersBeforeReset reports whether any state that Reset has retained names other nodes.
func (d Dir) HadPeersBeforeReset() bool {
	return slices.ContainsFunc(d.RetainedNames(), func(name string) bool {
		s, _ := Dir{Path: d.join(name)}.LoadState()
		return len(s.Peers) > 0
	})
}

// WALBeforeReset returns the WAL directory that the node had before Reset, or "". If the node has
// started again since then, it returns "", since only the new state file counts.
func (d Dir) WALBeforeReset() string {
	if d.HasState() {
		return ""
	}
	retained := d.LastReset()
	if retained == "" {
		return ""
	}
	s, err := Dir{Path: retained}.LoadState()
	if err != nil {
		return ""
	}
	return s.WALDir
}

// UndoReset undoes an earlier ResetAll: it moves the files back from the directory named kept. The data
// directory must have just been reset. UndoReset does nothing if kept is "" or the directory is gone,
// and may be repeated after a crash. The list of leases and the certificates do not come back: the node
// creates them again.
func (d Dir) UndoReset(retained string) error {
	if !IsRetainedName(retained) || disk.IsMissing(d.path(dataRetained, retained)) {
		return nil
	}
	if d.WAL != "" {
		if err := renameAndSync(d.path(walRetained, retained), d.ExternalWAL()); err != nil {
			return err
		}
	}
	for _, f := range namesOf(essential, dataCopy) {
		if err := d.moveEntry(f, retained, true); err != nil {
			return err
		}
	}
	return d.RemoveRetained(retained)
}
