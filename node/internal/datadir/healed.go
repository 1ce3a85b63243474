package datadir

import (
	"os"
	"path/filepath"
	"time"

	"github.com/quorate/quorate/internal/disk"
)

// healedName is a note in the directory of a member that heals, so that it goes along with the old data. It has
// one line: "1".
const healedName = "healed"

// NoteHealed writes that note, if there is a member's directory.
func (d Dir) NoteHealed() error {
	if !d.HasMember() {
		return nil
	}
	return disk.WriteOwned(filepath.Join(d.Member(), healedName), []byte("1\n"), 0o600)
}

// Healed returns the name of the data that the last healing has kept, or "".
func (d Dir) Healed() (kept string) {
	var newest time.Time
	for _, name := range named(d.Path, keptPrefix) {
		if fi, err := os.Stat(d.join(name, healedName)); err == nil && !fi.ModTime().Before(newest) {
			kept, newest = name, fi.ModTime()
		}
	}
	return kept
}
