package backup

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"filippo.io/age"

	"github.com/quorate/quorate/node/internal/datadir"
	"github.com/quorate/quorate/node/internal/diagnosis"
	"github.com/quorate/quorate/node/internal/replace"
)

func writeFile(t *testing.T, name, content string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func withChecksum(content string) string {
	checksum := sha256.Sum256([]byte(content))
	return content + string(checksum[:])
}

func newIdentities() (classic *age.X25519Identity, hybrid *age.HybridIdentity) {
	//lint:ignore SA1019 sites have such keys
	classic, _ = age.GenerateX25519Identity()
	hybrid, _ = age.GenerateHybridIdentity()
	return classic, hybrid
}

func TestUnusableKeys(t *testing.T) {
	classic, hybrid := newIdentities()
	for name, content := range map[string]string{
		"empty":                      "",
		"only a comment":             "# none",
		"mistyped":                   classic.Recipient().String() + "q",
		"mistyped, post-quantum":     hybrid.Recipient().String() + "q",
		"a private key":              classic.String(),
		"a private key in a comment": "# " + hybrid.String() + "\n" + hybrid.Recipient().String(),
		"two kinds":                  fmt.Sprintln(classic.Recipient()) + hybrid.Recipient().String(),
	} {
		keys := ReadKeys(writeFile(t, "keys", content))
		if keys.Err == nil || keys.fingerprint != unusableFingerprint || strings.Contains(keys.Err.Error(), "SECRET") || len(keys.Err.Error()) > 500 {
			t.Errorf("%s: %q, %v", name, keys.fingerprint, keys.Err)
		}
	}
}

// Members of different releases compare their fingerprints.
func TestFingerprintFormat(t *testing.T) {
	content, err := os.ReadFile("testdata/keys.txt")
	want, wantErr := os.ReadFile("testdata/keys.fingerprint")
	if err := errors.Join(err, wantErr); err != nil {
		t.Fatal(err)
	}
	lines := strings.Split(string(content), "\n")
	slices.Reverse(lines)
	for _, variant := range []string{string(content), strings.Join(lines, "\r\n") + "\n" + string(content)} {
		if got := ReadKeys(writeFile(t, "keys", variant)); got.fingerprint != string(bytes.TrimSpace(want)) {
			t.Errorf("got %q, want %q: %v", got.fingerprint, want, got.Err)
		}
	}
}

func TestCompareKeys(t *testing.T) {
	for name, tt := range map[string]struct {
		own, theirs, role, release string
		why                        string
		forbidden                  bool
	}{
		"no keys":                      {"", "", "voter", "1.6.0", "", false},
		"the same keys":                {"a", "a", "voter", "", "", false},
		"only the other has keys":      {"", "a", "learner", "", "has no keys", true},
		"its keys are unusable":        {"", "?", "voter", "", "has no keys", true},
		"it is no member":              {"", "a", "", "", "", false},
		"other keys":                   {"a", "b", "voter", "", "other keys", false},
		"the other reports for itself": {"a", "", "voter", "1.10.0", "", false},
		"both have been downgraded":    {"", "a", "voter", "1.6.0", "", false},
		"the other is downgraded":      {"a", "a", "voter", "1.6.0", "runs 1.6.0", false},
		"the other cannot encrypt":     {"a", "", "voter", "1.6.0", "runs 1.6.0", false},
	} {
		members := []diagnosis.Member{{ID: "self", Role: "voter"}, {ID: "other", Role: tt.role, Quorate: tt.release}}
		p, forbidden := compareKeys(Keys{fingerprint: tt.own}, "self", map[string]string{"self": "old", "other": tt.theirs}, members)
		if forbidden != tt.forbidden || (p == nil) != (tt.why == "") || p != nil && !strings.Contains(p.Why, tt.why) {
			t.Errorf("%s: %v, %v", name, p, forbidden)
		}
	}
}

func TestEncryptFile(t *testing.T) {
	classic, hybrid := newIdentities()
	_, second := newIdentities()
	plain := withChecksum("rows")
	for content, identity := range map[string]age.Identity{
		fmt.Sprintln(classic.Recipient()):                                   classic,
		fmt.Sprintln(hybrid.Recipient()) + fmt.Sprintln(second.Recipient()): second,
	} {
		keys, to := ReadKeys(writeFile(t, "keys", content)), filepath.Join(t.TempDir(), "out")
		if keys.Err != nil {
			t.Fatal(keys.Err)
		}
		if err := encryptFile(t.Context(), writeFile(t, "corrupt", "x"+plain), to+"x", keys.recipients); err == nil {
			t.Error("a corrupt snapshot is encrypted")
		}
		if err := encryptFile(t.Context(), writeFile(t, "intact", plain), to, keys.recipients); err != nil {
			t.Fatal(err)
		}
		file, _ := os.ReadFile(to)
		r, err := age.Decrypt(bytes.NewReader(file), identity)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := io.ReadAll(r); string(got) != plain {
			t.Errorf("it has %q: %v", got, err)
		}
	}
}

func TestVerifyEqual(t *testing.T) {
	original := make([]byte, 600<<10)
	changed := append(bytes.Clone(original[1:]), 1)
	for name, copied := range map[string][]byte{"equal": original, "changed": changed, "truncated": original[1:]} {
		if err := verifyEqual(bytes.NewReader(original), bytes.NewReader(copied), int64(len(original))); (err == nil) != (name == "equal") {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestRetentionOfBothForms(t *testing.T) {
	t.Parallel()
	vault := t.TempDir()
	revisions := func(names []string) string {
		var all []string
		for _, name := range names {
			plain, encrypted := strings.CutSuffix(filepath.Base(name), ageSuffix)
			s, _ := datadir.ParseSnapshot(plain)
			all = append(all, fmt.Sprint(s.Revision)+map[bool]string{true: "e"}[encrypted])
		}
		slices.Sort(all)
		return strings.Join(all, " ")
	}
	var last plainCopies
	for _, step := range []struct {
		what          string
		keep          int
		revision      int64
		files, spared string
	}{
		{"plain", 0, 11, "11", ""},
		{"plain, saved", 2, 12, "11 12", ""},
		{"plain", 2, 13, "11 12 13", ""},
		{"plain", 2, 30, "11 12 13 30", ""},
		{"plain, after a rollback", 2, 14, "11 12 14 30", ""},
		{"plain", 2, 15, "11 12 14 15 30", ""},
		{"the same again, encrypted", 2, 15, "11 12 14 15e 30", "11 12 30"},
		{"saved and encrypted", 2, 16, "11 12 14 15e 16e 30", "11 12 30"},
		{"encrypted, without retention", 0, 15, "11 12 14 15e 16e 30", "11 12 14 30"},
		{"encrypted", 2, 17, "11 12 15e 16e 17e 30", "11 12 30"},
		{"encrypted", 2, 18, "11 12 16e 17e 18e 30", "11 12 30"},
	} {
		s := replace.Snapshot{Saved: strings.Contains(step.what, "saved")}
		s.Name = datadir.Snapshot{Revision: step.revision, Saved: s.Saved}.Name()
		content := withChecksum(fmt.Sprint(step.revision))
		if strings.Contains(step.what, "encrypted") {
			s.Name, content = s.Name+ageSuffix, fmt.Sprint("hidden ", step.revision)
		}
		s.Path = writeFile(t, s.Name, content)
		job := Job{Cluster: 1, Log: slog.New(slog.DiscardHandler)}
		err := NewDirectory(vault, step.keep).Copy(job.With(t.Context()), s)
		files, _ := filepath.Glob(filepath.Join(vault, "0*"))
		if last = job.plain; err != nil || revisions(files) != step.files || revisions(last.names) != step.spared {
			t.Fatalf("after copy %d (%s): %v; the directory has %s, and %q are reported", step.revision, step.what, err, revisions(files), revisions(last.names))
		}
	}
	os.Remove(filepath.Join(vault, last.names[0]))
	if left := last.remaining(t.Context()); !slices.Equal(left.names, last.names[1:]) {
		t.Errorf("after a deletion, %v are reported", left.names)
	}
}
