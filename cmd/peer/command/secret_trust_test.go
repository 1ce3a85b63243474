package command

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/node"
)

func TestStatusOfSecrets(t *testing.T) {
	for states, want := range map[string]string{
		"a a a":    "",
		"a - a":    "", // a missing fingerprint is no sign of a change
		"ab a a":   "only when all rows are the same",
		"ab ba ab": "only when all rows are the same",
		"b a b":    "only when all rows are the same",
		"ab - ab":  "see peer status on n2",
		"ab ab ab": "a round is complete: if b is the new secret",
	} {
		var s node.Status
		for i, state := range strings.Fields(states) {
			s.Members = append(s.Members, node.MemberStatus{Name: "n" + string(rune('1'+i)), Shows: strings.Trim(state[:1], "-"), AlsoTrusts: state[1:]})
		}
		if got := statusTable(s, time.Now()); !strings.Contains(got, want) || strings.Contains(got, "ACTIVE SECRET") != (want != "") {
			t.Errorf("%s: want %q in\n%s", states, want, got)
		}
	}
}

// Under systemd the service cannot read root's file, and gets a copy.
func TestAlsoTrustCredential(t *testing.T) {
	dir, text := t.TempDir(), node.NewSecret()
	if err := os.WriteFile(filepath.Join(dir, alsoTrustCredential), []byte(text), 0o440); err != nil {
		t.Fatal(err)
	}
	t.Setenv("CREDENTIALS_DIRECTORY", dir)
	want, _ := node.SecretText(text).Fingerprint()
	for file, want := range map[string]string{defaultAlsoTrust: want, "": ""} {
		if got, err := (&daemonConfig{alsoTrustFile: file}).alsoTrust().Fingerprint(); got != want || err != nil {
			t.Errorf("also_trust %q: got %q, %v, want %q", file, got, err, want)
		}
	}
}
