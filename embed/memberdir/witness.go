package memberdir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/quorate/quorate/internal/disk"
)

// witnessName is an empty file that marks data as independent: it is no copy of another member's, or all members have
// agreed on it since it was copied. Data without the file may share a fault with its source.
const witnessName = "witness"

// Witness reports whether that file is there.
func (at Dir) Witness() bool {
	_, err := os.Stat(filepath.Join(at.Data, witnessName))
	return err == nil
}

// NoteWitness makes that file. It need not outlast a power cut: without it a member only counts for less.
func (at Dir) NoteWitness() error {
	return os.WriteFile(filepath.Join(at.Data, witnessName), nil, 0o600)
}

// ForgetWitness removes that file for good.
func (at Dir) ForgetWitness() error {
	if err := os.Remove(filepath.Join(at.Data, witnessName)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return disk.SyncDir(at.Data)
}
