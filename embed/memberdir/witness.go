package memberdir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/quorate/quorate/internal/disk"
)

// witnessFile is an empty file that marks data as independent: it did not come from another member's snapshot, or all
// members have agreed on it since. Data without the marker may share a fault with its source.
const witnessFile = "witness"

// Witness reports whether the data is marked as independent of other members' data.
func (d Dir) Witness() bool {
	_, err := os.Stat(filepath.Join(d.Data, witnessFile))
	return err == nil
}

// NoteWitness sets the marker. It need not survive a power cut: without it a member only counts for less.
func (d Dir) NoteWitness() error {
	return os.WriteFile(filepath.Join(d.Data, witnessFile), nil, 0o600)
}

// ForgetWitness durably removes the marker.
func (d Dir) ForgetWitness() error {
	if err := os.Remove(filepath.Join(d.Data, witnessFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return disk.SyncDir(d.Data)
}
