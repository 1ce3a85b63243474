package datadir

import (
	"io/fs"
	"os"
	"path/filepath"

	"github.com/quorate/quorate/internal/disk"
)

const (
	journalName = "journal"
	repeatsName = "journal.repeats"
)

// Journal returns the two files of the journal; see package events.
func (d Dir) Journal() [2]string { return [2]string{d.join(journalName), d.join(repeatsName)} }

// HasJournal reports whether a node has kept a journal in this directory, or may have.
func (d Dir) HasJournal() bool { return !disk.IsMissing(d.join(journalName)) }

// Sizes returns the bytes below each name in the directory. Names that the node did not make count as "other".
func (d Dir) Sizes() (map[string]int64, error) {
	entries, err := os.ReadDir(d.Path)
	sizes := map[string]int64{}
	for _, top := range entries {
		name := top.Name()
		if !IsKnownName(name) {
			name = "other"
		}
		filepath.WalkDir(d.join(top.Name()), func(_ string, e fs.DirEntry, err error) error {
			if err == nil && e.Type().IsRegular() {
				if fi, err := e.Info(); err == nil {
					sizes[name] += fi.Size()
				}
			}
			return nil // files come and go meanwhile
		})
	}
	return sizes, err
}
