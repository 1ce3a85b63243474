package cmdline_test

import (
	"testing"

	"github.com/quorate/quorate/cmd/peer/internal/cmdline"
)

func TestSuggest(t *testing.T) {
	commands := []string{"dev", "status", "wait-ready", "events", "kv", "lock", "secret", "version"}
	for word, want := range map[string]string{
		"statsu": "status", "stat": "status", "lokc": "lock", "evnets": "events", "waitready": "wait-ready", "versoin": "version",
		"": "", "ev": "", "get": "", "services": "",
	} {
		if want != "" {
			want = "did you mean " + want + "?"
		}
		if got := cmdline.Suggest(word, commands); got != want {
			t.Errorf("%q: got %q, want %q", word, got, want)
		}
	}
}
