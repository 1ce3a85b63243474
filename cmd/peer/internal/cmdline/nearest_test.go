package cmdline

import "testing"

func TestNearest(t *testing.T) {
	commands := []string{"dev", "status", "wait-ready", "events", "kv", "lock", "secret", "version"}
	for word, want := range map[string]string{
		"statsu": "status", "stat": "status", "lokc": "lock", "evnets": "events", "ev": "dev", "waitready": "wait-ready", "": "kv", "versoin": "version", "sercet": "secret",
	} {
		if got := Nearest(word, commands); got != want {
			t.Errorf("nearest to %q is %q, want %q", word, got, want)
		}
	}
	if d := edits("ca", "abc"); d != 3 {
		t.Errorf("edits of ca, abc is %d, want 3", d)
	}
}
