package cmdline_test

import (
	"testing"

	"github.com/quorate/quorate/cmd/peer/internal/cmdline"
)

func TestNearest(t *testing.T) {
	commands := []string{"dev", "status", "wait-ready", "events", "kv", "lock", "secret", "version"}
	for word, want := range map[string]string{
		"statsu": "status", "stat": "status", "lokc": "lock", "evnets": "events", "ev": "", "services": "", "waitready": "wait-ready", "": "", "versoin": "version", "sercet": "secret",
	} {
		if got := findSimilar(word, commands); got != want {
			t.Errorf("nearest to %q is %q, want %q", word, got, want)
		}
	}
	// "abc" is three edits from "ca", as "xyz" is: swapped letters are not edited again. A tie goes to the first name.
	for _, names := range [][]string{{"abc", "xyz"}, {"xyz", "abc"}} {
		if got := cmdline.Nearest("ca", names); got != names[0] {
			t.Errorf("nearest to ca among %q is %q", names, got)
		}
	}
}
