package command

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/quorate/quorate/node"
)

func TestCopyTarget(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"/mnt/backups/":                     `/mnt/backups []`,
		"/mnt/My Backups":                   `/mnt/My Backups []`,
		"/mnt/Anna's":                       `/mnt/Anna's []`,
		"file:///mnt/backups":               `/mnt/backups []`,
		"rclone copy {} 'remote:a b'":       ` ["rclone" "copy" "{}" "remote:a b"]`,
		"exec: /opt/backup":                 ` ["/opt/backup" "{}"]`,
		"/bin/sh":                           ` ["/bin/sh" "{}"]`,
		"cp -t /mnt/backups":                "no {} says",
		"backups":                           "neither a path",
		"remote:backups":                    "neither a path",
		"gzip -c {} > /mnt/backups/last.gz": "no shell reads",
		"scp {} 'host:a":                    "is not closed",
	} {
		dir, argv, err := parseCopyTarget(text)
		if got := fmt.Sprintf("%s %q", dir, argv); (err == nil && got != want) || (err != nil && !strings.Contains(err.Error(), want)) {
			t.Errorf("%s is read as %s, %v; want %s", text, got, err, want)
		}
	}
}

func TestSnapshotCopy(t *testing.T) {
	t.Parallel()
	data, vault := t.TempDir(), t.TempDir()
	in := node.SnapshotInfo{Name: "a $b.db", Path: filepath.Join(data, "a $b.db")}
	sum := sha256.Sum256([]byte("keys"))
	content := "keys" + string(sum[:])
	if err := os.WriteFile(in.Path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	for target, want := range map[string]string{
		vault:                      "",
		"cp {} " + vault:           "",
		vault + "/unmounted":       "unmounted: no such file or directory",
		"cp {} " + vault + "/no/x": "cp: exit status 1: cp: ",
		data + "/copies":           "inside data_dir",
	} {
		s := daemonConfig{Config: node.Config{DataDir: data}, copyTo: target}
		err := s.setUpSnapshotCopy()
		if err == nil {
			err = s.CopySnapshot(t.Context(), in)
		}
		copied, _ := os.ReadFile(filepath.Join(vault, in.Name))
		os.Remove(filepath.Join(vault, in.Name))
		left, _ := os.ReadDir(vault)
		if (err == nil) != (want == "") || (err != nil && !strings.Contains(err.Error(), want)) ||
			(string(copied) == content) != (want == "") || len(left) > 0 {
			t.Errorf("%s: %v, want %q; the copy has %q, and %v is left", target, err, want, copied, left)
		}
	}
}

// Accessing a dead mount blocks forever, so startup must not inspect the target. Inspecting this one would fail.
func TestStartLeavesTargetAlone(t *testing.T) {
	t.Parallel()
	s := daemonConfig{copyTo: "/bin/sh -c true"}
	if err := s.setUpSnapshotCopy(); err != nil {
		t.Fatalf("startup inspected the target: %v", err)
	}
	for _, err := range []error{s.checkSnapshotCopy(t.Context()), s.CopySnapshot(t.Context(), node.SnapshotInfo{})} {
		if err == nil || !strings.Contains(err.Error(), "no {} says") {
			t.Errorf("a check or a copy says %v", err)
		}
	}
}

func TestKeepCopiesIsChecked(t *testing.T) {
	t.Parallel()
	for want, s := range map[string]daemonConfig{
		"is -1":                  {copyTo: "/mnt", keepCopies: -1},
		"without snapshots.copy": {keepCopies: 3},
		"is a command":           {copyTo: "cp {} /mnt", keepCopies: 3},
	} {
		if err := s.setUpSnapshotCopy(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}
