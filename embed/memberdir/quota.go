package memberdir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/quorate/quorate/internal/disk"
)

// quotaFile records a raised quota. It has one line: "1 BYTES".
const quotaFile = "quota"

// Quota returns what NoteQuota has recorded, or 0.
func (d Dir) Quota() (bytes int64) {
	text, _ := os.ReadFile(filepath.Join(d.Data, quotaFile))
	fmt.Sscanf(string(text), "1 %d\n", &bytes) // an unreadable file counts as missing
	return bytes
}

// NoteQuota records the quota under which the data grows. 0 removes the record.
func (d Dir) NoteQuota(bytes int64) error {
	path := filepath.Join(d.Data, quotaFile)
	if bytes != 0 {
		return disk.WriteFile(path, fmt.Appendf(nil, "1 %d\n", bytes), 0o600)
	}
	if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
