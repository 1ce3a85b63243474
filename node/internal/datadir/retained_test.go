package datadir

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/bootstrap/rules"
)

// tree creates the files, and returns their root and a function that lists its contents.
func tree(t *testing.T, files ...string) (dir string, list func() []string) {
	t.Helper()
	dir = filepath.Join(t.TempDir(), "node[1]") // paths must not be treated as globs
	for _, f := range files {
		if err := os.MkdirAll(filepath.Join(dir, filepath.Dir(f)), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, f), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return dir, func() (l []string) {
		filepath.WalkDir(dir, func(path string, d os.DirEntry, err error) error {
			if err == nil && !d.IsDir() {
				l = append(l, path[len(dir)+1:])
			}
			return err
		})
		return l
	}
}

func checkNames(t *testing.T, what string, got []string, want ...string) {
	t.Helper()
	slices.Sort(want)
	if !slices.Equal(got, want) {
		t.Errorf("%s:\ngot  %q\nwant %q", what, got, want)
	}
}

// A removed member's data is renamed, and deleted only once the node has caught up again. An interrupted Retain resumes
// under the same name.
func TestRetain(t *testing.T) {
	now := time.Date(2026, 12, 22, 9, 0, 0, 0, time.UTC)
	const name = "kept-ab-20261222T090000Z"
	dir, list := tree(t, "data/etcd/member/snap/db", "data/state.json", "fast/wal/0.wal",
		"data/kept-cd-20200101T000000Z/member/snap/db", "data/kept-ab-20200101T000000Z/state.json", "fast/kept-ab-20200101T000000Z/0.wal")
	d := Dir{Path: filepath.Join(dir, "data"), WAL: filepath.Join(dir, "fast")}
	other := []string{"data/kept-cd-20200101T000000Z/member/snap/db", "data/kept-ab-20200101T000000Z/state.json",
		"fast/kept-ab-20200101T000000Z/0.wal", "data/state.json"}

	if err := renameAndSync(d.Member(), d.join(name)); err != nil { // as far as a killed process got
		t.Fatal(err)
	}
	for range 2 {
		if err := d.Retain(0xab, now.Add(time.Hour)); err != nil {
			t.Fatal(err)
		}
		checkNames(t, "kept", list(), append([]string{"data/" + name + "/member/snap/db", "fast/" + name + "/0.wal"}, other...)...)
	}
	writeFiles(t, "1 1\n", d.join(name, "empty"), d.join("kept-cd-20200101T000000Z", "empty"))
	other = append(other, "data/kept-cd-20200101T000000Z/empty")
	if err := d.PruneRetained(0xab); err != nil {
		t.Fatal(err)
	}
	checkNames(t, "what is of another cluster, or was put aside by a person, stays", list(), other...)
}

func TestRetainWithoutMember(t *testing.T) {
	dir, _ := tree(t, "data/state.json")
	d := Dir{Path: filepath.Join(dir, "data"), WAL: filepath.Join(dir, "fast")}
	if err := d.Retain(0xab, time.Now()); err != nil {
		t.Fatal(err)
	}
}

// The markers decide what stays, also while the clock runs backwards.
func TestPruneRetained(t *testing.T) {
	d, now := Dir{Path: t.TempDir()}, time.Date(2026, 12, 22, 9, 0, 0, 0, time.UTC)
	writeFiles(t, "1\n", d.join("kept-ab-20300101T000000Z", "healed")) // of an older version
	var want []RetainedData
	for _, step := range []struct {
		retention       rules.Retention
		disputed, stays bool
	}{
		{rules.RetainForOperator, false, true}, {rules.RetainRemoved, true, true}, {rules.RetainHealed, false, false}, {rules.RetainRemoved, false, false},
		{rules.RetainHealed, false, true}, {rules.RetainRemoved, false, true}, {rules.RetainEmpty, false, false}, {rules.RetainForOperator, false, true},
	} {
		now = now.Add(-time.Hour)
		writeFiles(t, strings.Repeat("x", 1000), d.join(memberName, "member", "snap", "db"))
		unsaved := d.SetRetention(rules.RetainEmpty) // of a plan that was never carried out
		if err := errors.Join(unsaved, d.SetDisputed(step.disputed), d.SetRetention(step.retention), d.Retain(0xab, now)); err != nil {
			t.Fatal(err)
		}
		name := retainedName(0xab, now)
		os.Chtimes(d.join(name, string(step.retention)), now, now)
		if step.stays {
			want = slices.Insert(want, 0, RetainedData{name, 1000})
		}
	}
	err := d.PruneRetained(0xab)
	same := func(a, b RetainedData) bool { return a.Name == b.Name && a.Bytes/100 == b.Bytes/100 }
	if got := d.ListRetained(); err != nil || !slices.EqualFunc(got, want, same) {
		t.Errorf("%v\ngot  %v\nwant %v", err, got, want)
	}
}

// Reset moves the node's files, and resumes after an interruption.
func TestReset(t *testing.T) {
	dir, list := tree(t, "data/etcd/member/snap/db", "data/leases.json", "data/state.json", "data/lock", "data/snapshots/1.db", "data/notes", "fast/wal/0.wal")
	d := Dir{Path: filepath.Join(dir, "data"), WAL: filepath.Join(dir, "fast")}
	retained, err := d.Reset(time.Now())
	name := filepath.Base(retained)
	if err != nil || filepath.Dir(retained) != d.Path {
		t.Fatal(retained, err)
	}
	stay := []string{"data/lock", "data/snapshots/1.db", "data/notes"}
	moved := []string{"data/" + name + "/etcd/member/snap/db", "data/" + name + "/leases.json", "data/" + name + "/state.json", "fast/" + name + "/0.wal"}
	checkNames(t, "reset", list(), append(moved, stay...)...)
	if retained, err := d.Reset(time.Now()); retained != "" || err != nil {
		t.Errorf("again: %q, %v", retained, err)
	}

	// Killed after the data was moved and before the state file was.
	if err := os.Rename(filepath.Join(retained, "state.json"), filepath.Join(d.Path, "state.json")); err != nil {
		t.Fatal(err)
	}
	if again, err := d.Reset(time.Now()); again != retained || err != nil {
		t.Errorf("it resumed in %q, %v", again, err)
	}
	checkNames(t, "reset in two steps", list(), append(moved, stay...)...)
}

// Two restores within a second, of data whose cluster is not known, keep both.
func TestRetainedNamesAreUnique(t *testing.T) {
	dir, now := t.TempDir(), time.Date(2026, 12, 22, 13, 52, 28, 0, time.UTC)
	seen := map[string]bool{}
	for range 3 {
		name := Dir{Path: dir}.newRetainedName(0, now)
		if err := os.Mkdir(filepath.Join(dir, name), 0o700); err != nil || seen[name] {
			t.Fatalf("%s was used before: %v", name, err)
		}
		seen[name] = true
	}
}
