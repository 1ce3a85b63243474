package release

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/quorate/quorate/internal/version"
)

// TestCompatibility compares the working tree with the latest release. It reads that from the history, so no flag and
// no generated file can accept a removal.
func TestCompatibility(t *testing.T) {
	released, current := extract(t, Latest), workingTree(t)
	t.Run("Go", func(t *testing.T) {
		for _, change := range compareAPIs(loadAPI(t, released), loadAPI(t, current)) {
			t.Error(change)
		}
	})
	for _, c := range []struct {
		name    string
		list    func(t *testing.T, tree string) []string
		samples []string // prove that the list is still read
	}{
		{"commands", listCommands, []string{"peer status", "peer kv get", "peer lock --ttl", "peer lock --socket", "peer kv get -o", "PEER_FENCE"}},
		{"configuration", listConfiguration, []string{"tls.ca_file", "PEER_TLS_CA_FILE", "--tls-ca-file"}},
		{"problems", listProblems, []string{"no-quorum", "work-undone"}},
		{"OpenAPI", listOpenAPI, []string{"/v1/locks/{name} post query wait", "/v1/status get 200 application/json quorum, type boolean"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			before := c.list(t, released)
			if unread := subtract(c.samples, before); unread != nil {
				t.Fatalf("the release's list lacks %q: adapt the test to the format of its source", unread)
			}
			for _, name := range subtract(before, c.list(t, current)) {
				t.Errorf("removed: %s", name)
			}
		})
	}
	if t.Failed() {
		t.Logf("commit %s is released, and docs/compatibility.md promises what it has: restore that", Latest)
	}
}

var changelogHeading = regexp.MustCompile(`(?m)^## (\S+)`)

// A release cannot name its own commit, so the changelog may have one section after that of Latest.
func TestCommitsAreCurrent(t *testing.T) {
	releaseOf := func(commit string) string {
		changelog, err := git(t.Context(), workingTree(t), "show", commit+":CHANGELOG.md")
		if err != nil {
			t.Fatal(err)
		}
		return captures(changelogHeading, changelog)[0]
	}
	newest := captures(changelogHeading, readFile(t, workingTree(t), "CHANGELOG.md"))[:2]
	if latest := releaseOf(Latest); !slices.Contains(newest, latest) || latest == "Unreleased" {
		t.Errorf("Latest is the commit of %s: set it to that of %s", latest, newest[1])
	}
	if oldest := releaseOf(Oldest); oldest != version.OldestPeer {
		t.Errorf("Oldest is the commit of %s, but version.OldestPeer is %s: change both together", oldest, version.OldestPeer)
	}
}

// A clone without history says how to get it.
func TestNoSuchCommit(t *testing.T) {
	dir := t.TempDir()
	full, shallow := filepath.Join(dir, "full"), filepath.Join(dir, "shallow")
	for _, args := range [][]string{
		{"init", "--quiet", full},
		{"-C", full, "-c", "user.name=a", "-c", "user.email=a@example.org", "commit", "--quiet", "--allow-empty", "--message", "1"},
		{"-C", full, "-c", "user.name=a", "-c", "user.email=a@example.org", "commit", "--quiet", "--allow-empty", "--message", "2"},
		{"clone", "--quiet", "--depth", "1", "file://" + full, shallow},
	} {
		if _, err := git(t.Context(), dir, args...); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := Extract(t.Context(), shallow, Oldest, dir); err == nil || !strings.Contains(err.Error(), "git fetch --unshallow") {
		t.Errorf("in a shallow clone: %v", err)
	}
	if _, err := Extract(t.Context(), full, Oldest, dir); !errors.Is(err, ErrNoCommit) {
		t.Errorf("in a complete clone: %v", err)
	}
}

func workingTree(t *testing.T) string {
	dir, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

func extract(t *testing.T, commit string) string {
	dir := t.TempDir()
	if _, err := Extract(t.Context(), workingTree(t), commit, dir); err != nil {
		t.Fatal(err)
	}
	return dir
}

// subtract returns what only a has, sorted.
func subtract(a, b []string) []string {
	sorted := slices.Sorted(slices.Values(b))
	var only []string
	for _, s := range a {
		if _, found := slices.BinarySearch(sorted, s); !found {
			only = append(only, s)
		}
	}
	slices.Sort(only)
	return slices.Compact(only)
}

func readFile(t *testing.T, tree, name string) string {
	text, err := os.ReadFile(filepath.Join(tree, name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func writeFile(t *testing.T, path, text string) {
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}
