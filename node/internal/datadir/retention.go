package datadir

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/internal/disk"
)

// expiringPolicies are the names of the marker files that allow the node to delete retained data. Data without one
// stays: if the marker could not be written, and after a reset, a restore or a take-over. The marker is in the member's
// directory, and moves with it. It has one line, "1 SEQ"; the sequence number orders retained data, since clocks can go
// back.
var expiringPolicies = []rules.Retention{rules.RetainHealed, rules.RetainRemoved, rules.RetainEmpty}

// disputedName is an empty file that overrules such a marker.
const disputedName = "disputed"

// SetRetention sets the policy that applies once the member's data is retained.
func (d Dir) SetRetention(k rules.Retention) error {
	if err := d.removeMarker(leftName); err != nil {
		return err
	}
	for _, earlier := range expiringPolicies {
		if err := d.removeMarker(string(earlier)); err != nil {
			return err
		}
	}
	if !slices.Contains(expiringPolicies, k) || !d.HasMember() {
		return nil
	}
	var last uint64
	for _, name := range d.RetainedNames() {
		last = max(last, d.readRetention(name).seq)
	}
	return disk.WriteOwned(d.join(memberName, string(k)), fmt.Appendf(nil, "1 %d\n", last+1), 0o600)
}

// SetDisputed records whether the member's data is known to differ from another member's. It writes only changes.
func (d Dir) SetDisputed(disputed bool) error {
	path := d.join(memberName, disputedName)
	switch {
	case !disputed:
		return d.removeMarker(disputedName)
	case exists(path):
		return nil
	}
	return disk.WriteOwned(path, nil, 0o600)
}

func (d Dir) removeMarker(name string) error {
	path := d.join(memberName, name)
	if disk.IsMissing(path) {
		return nil
	}
	return errors.Join(os.Remove(path), disk.SyncDir(d.Member()))
}

// A retention is the policy of one retained directory, as read from its markers.
type retention struct {
	name    string
	policy  rules.Retention
	seq     uint64 // 0 if an older version wrote the marker
	written time.Time
}

func (d Dir) readRetention(name string) retention {
	r := retention{name: name, policy: rules.RetainForOperator}
	hasOtherWrites := !disk.IsMissing(d.join(name, disputedName)) || !disk.IsMissing(d.join(name, unreplicatedName))
	if hasOtherWrites {
		return r
	}
	for _, k := range expiringPolicies {
		path := d.join(name, string(k))
		text, _ := os.ReadFile(path)
		var format int
		fmt.Sscan(string(text), &format, &r.seq) // a marker that cannot be read allows nothing
		if fi, err := os.Stat(path); err == nil && format == 1 {
			r.policy = k
			r.written = fi.ModTime()
			break
		}
	}
	return r
}

// PruneRetained deletes the retained data of that cluster for which [rules.Expired] is true. The member that runs now
// must have a full replica of that cluster's data.
func (d Dir) PruneRetained(cluster uint64) error {
	var all []retention
	for _, name := range namesWithPrefix(d.Path, retainedPrefixFor(cluster)) {
		all = append(all, d.readRetention(name))
	}
	slices.SortStableFunc(all, func(a, b retention) int {
		return cmp.Or(cmp.Compare(a.seq, b.seq), a.written.Compare(b.written))
	})
	var policies []rules.Retention
	for _, r := range all {
		policies = append(policies, r.policy)
	}
	var errs []error
	for i, r := range all {
		if rules.Expired(policies, i) {
			errs = append(errs, d.RemoveRetained(r.name))
		}
	}
	return errors.Join(errs...)
}

// RetainedData describes a directory kept-….
type RetainedData struct {
	Name  string
	Bytes int64 // with its WAL and its files, also if these are elsewhere
}

// RetainedNames returns the names of all retained data, sorted.
func (d Dir) RetainedNames() []string { return namesWithPrefix(d.Path, retainedPrefix) }

// ListRetained returns all retained data, sorted by name.
func (d Dir) ListRetained() (all []RetainedData) {
	for _, name := range d.RetainedNames() {
		if !retainedPattern.MatchString(name) {
			continue
		}
		_, files := d.retainedFilesPaths(name)
		bytes := dirSize(d.path(dataRetained, name)) + dirSize(files)
		if d.WAL != "" {
			bytes += dirSize(d.path(walRetained, name))
		}
		all = append(all, RetainedData{name, bytes})
	}
	return all
}

// dirSize adds up the sizes of the files below dir, as far as it can list them.
func dirSize(dir string) (bytes int64) {
	filepath.WalkDir(dir+"/", func(_ string, e fs.DirEntry, err error) error { // with the slash, dir may be a link
		if err != nil || e.IsDir() {
			return nil
		}
		if fi, err := e.Info(); err == nil {
			bytes += fi.Size()
		}
		return nil
	})
	return bytes
}
