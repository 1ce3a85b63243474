package problem

import (
	"fmt"
	"strings"
	"testing"
)

func TestPieces(t *testing.T) {
	for text, want := range map[string]string{
		"":            "",
		"start it":    "start it",
		"peer status": "<peer status>",
		"start them, or see why they cannot be reached: " +
			"peer status there": "start them, or see why they cannot be reached: <peer status> there",
		"see that the disk works and has room: df -h, dmesg; it is tried": "see that the disk works and has room: " +
			"<df -h>, <dmesg>; it is tried",
		"run `peer secret new` once and give every machine the line": "run <peer secret new> once and give every machine the line",
		"make it writable: chown -R 0 '/a; b' && chmod 0700 '/a; b'": "make it writable: <chown -R 0 '/a; b' && chmod 0700 '/a; b'>",
		"start one with peer dev or peer run (systemctl start peer, " +
			"where systemd runs it)": "start one with <peer dev> or <peer run> (<systemctl start peer>, where systemd runs it)",
		"take others': peer join --give-up-data; see docs/operations.md": "take others': " +
			"<peer join --give-up-data>; see docs/operations.md",
		"open the raft port for TCP between the peers": "open the raft port for TCP between the peers",
		"run `this": "run `this",
		"on n2, then peer accept CODE here. Otherwise wait": "on n2, then <peer accept CODE> here. Otherwise wait",
		"name all: peer take-over --lost n3,n2, and wait":   "name all: <peer take-over --lost n3,n2>, and wait",
		"compare the clocks: date; then go":                 "compare the clocks: <date>; then go",
	} {
		if got := marked(text); got != want {
			t.Errorf("%q became\n%q, want\n%q", text, got, want)
		}
	}
}

func marked(text string) string {
	var b strings.Builder
	for _, p := range Pieces(text) {
		if p.Command {
			fmt.Fprintf(&b, "<%s>", p.Text)
		} else {
			b.WriteString(p.Text)
		}
	}
	return b.String()
}

// Whatever a lock or a directory is called, the command around it stays whole, and no text is lost.
func FuzzPieces(f *testing.F) {
	for _, s := range []string{"", "a`b", "it's", "`", "it's\n`", "\\`'", "$'`", "and there; `", "peer status", "n3,n2", "a,", "a.", "a:", "first"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, name string) {
		command := "peer snapshot restore " + ShellQuote(name) + " --yes"
		for _, text := range []string{"look: " + command + "; and so on", "look: `" + command + "`; and so on"} {
			if ps := Pieces(text); len(ps) != 3 || ps[1] != (Piece{command, true}) {
				t.Errorf("%q: %v", name, ps)
			}
		}
		var all strings.Builder
		for _, p := range Pieces(name) {
			all.WriteString(p.Text)
		}
		if strings.ReplaceAll(all.String(), "`", "") != strings.ReplaceAll(name, "`", "") {
			t.Errorf("%q became %q", name, all.String())
		}
	})
}

func TestSteps(t *testing.T) {
	got := fmt.Sprintf("%q", Steps("check the disk; if it is lost, on n2: peer reset --data-dir '/a; b' and start it; then wait"))
	want := `[{"check the disk" []} {"if it is lost, on n2: peer reset --data-dir '/a; b' and start it" ["peer reset --data-dir '/a; b'"]} {"then wait" []}]`
	if got != want {
		t.Errorf("%s, want\n%s", got, want)
	}
}
