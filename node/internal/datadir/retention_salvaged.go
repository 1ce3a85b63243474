package datadir

import (
	"errors"
	"os"
	"path/filepath"

	"github.com/quorate/quorate/embed/memberdir"
	"github.com/quorate/quorate/internal/disk"
)

// salvagedName is an empty file in the data that an automatic recovery from a corrupt WAL has retained.
const salvagedName = "salvaged"

// RotateSalvaged marks the directory that a recovery has just retained, and deletes those of earlier recoveries.
// Otherwise nightly power cuts would fill the disk.
func (d Dir) RotateSalvaged(retained string) error {
	var errs []error
	for _, name := range d.RetainedNames() {
		if name != retained && exists(d.join(name, salvagedName)) {
			errs = append(errs, d.RemoveRetained(name))
		}
	}
	errs = append(errs, disk.WriteOwned(d.join(retained, salvagedName), nil, 0o600))
	return errors.Join(errs...)
}

// RemoveSpareSegments frees the preallocated WAL segments that a killed member has left. They hold no entries.
func (d Dir) RemoveSpareSegments() {
	wal := memberdir.Dir{Data: d.Member(), Log: d.WAL}.WAL()
	for _, name := range []string{"0.tmp", "1.tmp"} {
		os.Remove(filepath.Join(wal, name)) // a segment that stays only takes space
	}
}
