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

// The node deletes kept data only if a note in it allows that. So data stays if its note could not be written, and so
// does all that a reset, a restore or a take-over has set aside. The note is written into the member's directory, and
// goes along with it. Its name is one of expiring. It has one line, "1 NUMBER". The number orders the kept data, since
// clocks can go back.
var expiring = []rules.Keep{rules.KeepHealed, rules.KeepRemoved, rules.KeepEmpty}

// disputedName is an empty file that overrules such a note.
const disputedName = "disputed"

// NoteKeep records for how long the member's data stays once it is set aside.
func (d Dir) NoteKeep(k rules.Keep) error {
	if err := d.removeNote(leftName); err != nil {
		return err
	}
	for _, earlier := range expiring {
		if err := d.removeNote(string(earlier)); err != nil {
			return err
		}
	}
	if !slices.Contains(expiring, k) || !d.HasMember() {
		return nil
	}
	var last uint64
	for _, name := range d.KeptNames() {
		last = max(last, d.noteOf(name).number)
	}
	return disk.WriteOwned(d.join(memberName, string(k)), fmt.Appendf(nil, "1 %d\n", last+1), 0o600)
}

// NoteDisputed records whether the member's data is known to differ from another member's. It writes only changes.
func (d Dir) NoteDisputed(is bool) error {
	path := d.join(memberName, disputedName)
	switch {
	case !is:
		return d.removeNote(disputedName)
	case there(path):
		return nil
	}
	return disk.WriteOwned(path, nil, 0o600)
}

func (d Dir) removeNote(name string) error {
	path := d.join(memberName, name)
	if missing(path) {
		return nil
	}
	return errors.Join(os.Remove(path), disk.SyncDir(d.Member()))
}

// A keptNote is what the notes say about one directory of kept data.
type keptNote struct {
	name    string
	keep    rules.Keep
	number  uint64 // 0 if an older version wrote the note
	written time.Time
}

func (d Dir) noteOf(name string) keptNote {
	note := keptNote{name: name, keep: rules.KeepForPerson}
	hasOtherWrites := !missing(d.join(name, disputedName)) || !missing(d.join(name, unsharedName))
	if hasOtherWrites {
		return note
	}
	for _, k := range expiring {
		path := d.join(name, string(k))
		text, _ := os.ReadFile(path)
		var format int
		fmt.Sscan(string(text), &format, &note.number) // a note that cannot be read allows nothing
		if fi, err := os.Stat(path); err == nil && format == 1 {
			note.keep = k
			note.written = fi.ModTime()
			break
		}
	}
	return note
}

// ForgetKept deletes the kept data of that cluster for which [rules.Expired] is true. The member that runs now must
// have a full copy of that cluster's data.
func (d Dir) ForgetKept(cluster uint64) error {
	var notes []keptNote
	for _, name := range named(d.Path, keptOf(cluster)) {
		notes = append(notes, d.noteOf(name))
	}
	slices.SortStableFunc(notes, func(a, b keptNote) int {
		return cmp.Or(cmp.Compare(a.number, b.number), a.written.Compare(b.written))
	})
	var kept []rules.Keep
	for _, note := range notes {
		kept = append(kept, note.keep)
	}
	var errs []error
	for i, note := range notes {
		if rules.Expired(kept, i) {
			errs = append(errs, d.RemoveKept(note.name))
		}
	}
	return errors.Join(errs...)
}

// KeptData is a directory kept-….
type KeptData struct {
	Name  string
	Bytes int64 // with its log and its files, also if these are elsewhere
}

// KeptNames returns the names of all kept data, sorted.
func (d Dir) KeptNames() []string { return named(d.Path, keptPrefix) }

// ListKept returns the data that the node has set aside, sorted by name.
func (d Dir) ListKept() (all []KeptData) {
	for _, name := range d.KeptNames() {
		if !keptShape.MatchString(name) {
			continue
		}
		_, files := d.keptFiles(name)
		bytes := bytesIn(d.path(dataKept, name)) + bytesIn(files)
		if d.WAL != "" {
			bytes += bytesIn(d.path(logKept, name))
		}
		all = append(all, KeptData{name, bytes})
	}
	return all
}

// bytesIn adds up the sizes of the files below dir, as far as it can list them.
func bytesIn(dir string) (bytes int64) {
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
