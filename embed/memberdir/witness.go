package memberdir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/quorate/quorate/internal/disk"
)

// witnessFile is an empty file that marks data as independent: it is no copy of another member's, or all members have
// agreed on it since it was copied. Data without the file may share a fault with its source.
const witnessFile = "witness"

// Witness reports whether that file is there.
func (d Dir) Witness() bool {
	_, err := os.Stat(filepath.Join(d.Data, witnessFile))
	return err == nil
}

// NoteWitness makes that file. It need not outlast a power cut: without it a member only counts for less.
func (d Dir) NoteWitness() error {
	return os.WriteFile(filepath.Join(d.Data, witnessFile), nil, 0o600)
}

// ForgetWitness removes that file for good.
func (d Dir) ForgetWitness() error {
	if err := os.Remove(filepath.Join(d.Data, witnessFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return disk.SyncDir(d.Data)
}
