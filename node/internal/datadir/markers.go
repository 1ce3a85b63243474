package datadir

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/quorate/quorate/internal/disk"
)

// These markers are in the member's directory, so that they move with its data. Each is one line that begins with its
// format. They are only informational, so an unreadable one counts as missing.
const (
	lastWriteName    = "last-write" // "1 REVISION UNIX-TIME"
	unreplicatedName = "unshared"   // "1 ENTRIES"
)

// RecordLastWrite records the member's revision at that time. It is cheap: it overwrites a fixed-length line without
// fsync. After a power cut the record may be older than the data.
func (d Dir) RecordLastWrite(revision int64, at time.Time) error {
	f, err := os.OpenFile(filepath.Join(d.Member(), lastWriteName), os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(f, "1 %20d %20d\n", revision, at.Unix())
	return errors.Join(err, f.Close())
}

// LastWrite returns what RecordLastWrite has recorded, or zeros.
func (d Dir) LastWrite() (revision int64, at time.Time) {
	var seconds int64
	text, _ := os.ReadFile(filepath.Join(d.Member(), lastWriteName))
	if _, err := fmt.Sscanf(string(text), "1 %d %d\n", &revision, &seconds); err != nil || seconds <= 0 || seconds >= 1<<37 {
		return 0, time.Time{}
	}
	return revision, time.Unix(seconds, 0)
}

// MarkUnreplicated records that the member's WAL ends with entries which the cluster that took over lacks.
func (d Dir) MarkUnreplicated(entries uint64) error {
	return disk.WriteOwned(filepath.Join(d.Member(), unreplicatedName), fmt.Appendf(nil, "1 %d\n", entries), 0o600)
}

// UnmarkUnreplicated removes that marker from data that is in use again.
func (d Dir) UnmarkUnreplicated() {
	if path := filepath.Join(d.Member(), unreplicatedName); exists(path) {
		os.Remove(path)
	}
}

// FindUnreplicated returns the newest retained data with that marker, or "".
func (d Dir) FindUnreplicated() (retained string, entries uint64) {
	var newest time.Time
	for _, name := range namesWithPrefix(d.Path, retainedPrefix) {
		var n uint64
		text, _ := os.ReadFile(d.join(name, unreplicatedName))
		fi, err := os.Stat(d.join(name, unreplicatedName))
		if _, serr := fmt.Sscanf(string(text), "1 %d\n", &n); err == nil && serr == nil && fi.ModTime().After(newest) {
			retained, entries, newest = name, n, fi.ModTime()
		}
	}
	return retained, entries
}
