package datadir

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"sync"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/internal/disk"
)

// The state file has no data, but without it the data cannot be used. So it is written twice. Both files are on
// disk before the node acts, so either is good. An older version leaves the copy as it is. If that copy is ever
// needed, the start counter shows that it is old.

// LoadState reads the state file, or its copy if that file is corrupt. The copy replaces a missing file only
// beside a member's data: without both, the node is a new one.
func (d Dir) LoadState() (rules.State, error) {
	s, err := bootstrap.LoadState(d.Path)
	if errors.Is(err, rules.ErrStateCorrupt) || (errors.Is(err, fs.ErrNotExist) && d.HasMember()) {
		text, _ := os.ReadFile(d.join(stateCopyName))
		if copied, err := rules.ParseState(text); err == nil {
			return copied, nil
		}
	}
	return s, err
}

// SaveState replaces the state file and its copy.
func (d Dir) SaveState(s rules.State) error {
	text, err := s.Encode()
	if err != nil {
		return err
	}
	var copyErr error
	var wg sync.WaitGroup
	wg.Go(func() { copyErr = disk.WriteOwned(d.join(stateCopyName), text, 0o600) })
	err = bootstrap.SaveState(d.Path, s)
	wg.Wait()
	if err == nil && copyErr != nil {
		return fmt.Errorf("write state file: %w", copyErr)
	}
	return err
}

func (d Dir) StateCopyMatches() bool {
	text, err := os.ReadFile(d.join(stateName))
	copied, _ := os.ReadFile(d.join(stateCopyName))
	return err == nil && bytes.Equal(text, copied)
}

// QuarantineState renames a corrupt state file. The file stays for diagnosis.
func (d Dir) QuarantineState() error {
	return os.Rename(d.join(stateName), d.join(stateName+corruptSuffix))
}
