package node

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node/internal/datadir"
)

// writeProcessFiles writes what a dead process leaves in dir, with a lease list of that process ID.
func writeProcessFiles(t *testing.T, dir string, format int, processID string, leases ...int64) {
	t.Helper()
	for name, content := range map[string]any{
		"alive": datadir.Alive{Format: format, ProcessID: "one"}, "leases.json": datadir.LeaseList{Format: 1, Leases: leases, ProcessID: processID},
	} {
		b, err := json.Marshal(content)
		if err == nil {
			err = os.WriteFile(filepath.Join(dir, name), b, 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	if err := bootstrap.SaveState(dir, rules.NewState()); err != nil {
		t.Fatal(err)
	}
}

// The leases of an earlier process are not revoked: its children may still be running.
func TestTake(t *testing.T) {
	for _, c := range []struct {
		name      string
		format    int
		processID string
		leases    []int64
		why       string // substring of the expected error, if any
	}{
		{"held", 1, "one", []int64{1, 2}, ""},
		{"held nothing", 1, "one", nil, ""},
		{"the list of an earlier process", 1, "another", []int64{1}, "not belong to the process that exited"},
		{"the list of an earlier version", 1, "", []int64{1}, "not belong to the process that exited"},
		{"a later version", 2, "one", []int64{1}, "a newer version wrote it, in format 2"},
	} {
		dir := t.TempDir()
		writeProcessFiles(t, dir, c.format, c.processID, c.leases...)
		left, err := NewGuard(dir).Take()
		if c.why != "" {
			if err == nil || !strings.Contains(err.Error(), c.why) {
				t.Errorf("%s: %v", c.name, err)
			}
			continue
		}
		if err != nil {
			t.Errorf("%s: %v", c.name, err)
			continue
		}
		if !slices.Equal(left.leases, c.leases) || left.Empty() != (len(c.leases) == 0) {
			t.Errorf("%s: it left %v", c.name, left.leases)
		}
		if _, err := NewGuard(dir).Take(); !errors.Is(err, ErrInUse) {
			t.Errorf("%s: two guards take it: %v", c.name, err)
		}
		left.Drop()
	}
}

// The kernel remounts a failing disk read-only, which may be why the process died. The test re-executes itself in a
// mount namespace.
func TestTakeFromReadOnlyDisk(t *testing.T) {
	t.Parallel()
	if !testenv.InOwnMounts(t) {
		return
	}
	dir := t.TempDir()
	testenv.Mount(t, dir, "mode=0700")
	writeProcessFiles(t, dir, 1, "one", 1)
	if err := unix.Mount("none", dir, "tmpfs", unix.MS_REMOUNT|unix.MS_RDONLY, ""); err != nil {
		t.Fatal(err)
	}
	left, err := NewGuard(dir).Take()
	if err != nil {
		t.Fatal(err)
	}
	left.Drop()
	if left.Empty() {
		t.Error("it held nothing")
	}
}

// A guard learns whether a process that left leases had closed its node.
func TestTakeOfAClosedNode(t *testing.T) {
	for _, closed := range []bool{false, true} {
		dir := t.TempDir()
		writeProcessFiles(t, dir, 1, "one")
		if err := os.WriteFile(filepath.Join(dir, "leases.json"),
			fmt.Appendf(nil, `{"format":1,"leases":[7],"life":"one","closed":%v}`, closed), 0o600); err != nil {
			t.Fatal(err)
		}
		left, err := NewGuard(dir).Take()
		if err != nil {
			t.Fatal(err)
		}
		left.Drop()
		if left.Empty() || left.Closed() != closed {
			t.Errorf("closed: %v, not %v", left.Closed(), closed)
		}
	}
}
