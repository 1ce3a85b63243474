package embed

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/quorate/quorate/internal/testenv"
)

// A disk can have free space but no inodes. The test re-executes itself in a mount namespace to create one.
func TestGuardCountsInodes(t *testing.T) {
	if !testenv.InOwnMounts(t) {
		return
	}
	dir := t.TempDir()
	testenv.Mount(t, dir, "size=1g,nr_inodes=1000")
	g := newSpaceGuard(defaultMinFree, dir)
	g.measure()
	if g.checkWrite() != nil {
		t.Fatalf("with free inodes: %v", g.checkWrite())
	}
	var files []string
	for i := 0; ; i++ {
		name := filepath.Join(dir, strconv.Itoa(i))
		if err := os.WriteFile(name, nil, 0o600); err != nil {
			break
		}
		files = append(files, name)
	}
	g.measure()
	if err := g.checkWrite(); !errors.Is(err, ErrNoSpace) || !strings.Contains(err.Error(), "df -i") {
		t.Errorf("without inodes: %v", err)
	}
	if err := checkInitialSpace(Config{Dir: dir}); !errors.Is(err, ErrNoSpace) || !strings.Contains(err.Error(), "df -i") {
		t.Errorf("a new member: %v", err)
	}
	if err := classifyFatal("failed to save snapshot", syscall.ENOSPC, dir); !strings.Contains(err.Error(), "df -i") {
		t.Errorf("the fatal error: %v", err)
	}
	for _, f := range files[:100] {
		os.Remove(f)
	}
	g.measure()
	if g.checkWrite() == nil {
		t.Error("writes resume with only 100 free inodes, and would stop again immediately")
	}
	for _, f := range files[100:200] {
		os.Remove(f)
	}
	g.measure()
	if g.checkWrite() != nil {
		t.Errorf("after freeing inodes: %v", g.checkWrite())
	}
}
