//go:build full

package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"github.com/quorate/quorate/cmd/peer/command"
)

// Every command in the help appears in a man page with all its flags, and no line of text is parsed as a roff request.
func TestManual(t *testing.T) {
	dir := t.TempDir()
	if err := write(dir); err != nil {
		t.Fatal(err)
	}
	read := func(name string) string {
		b, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil {
			t.Fatal(err)
		}
		return string(b)
	}
	for _, file := range completions {
		if !strings.Contains(read(file), "--generate-bash-completion") {
			t.Errorf("%s is no completion", file)
		}
	}
	for _, c := range visible(command.App().Commands) {
		page := read("man/man1/peer-" + c.Name + ".1")
		for line := range strings.Lines(page) {
			if word, _, _ := strings.Cut(strings.TrimSpace(line), " "); strings.HasPrefix(line, ".") &&
				!strings.Contains(" .TH .SH .PP .TP .IP .B .BR .ad ", " "+word+" ") {
				t.Errorf("%s: %q", c.Name, line)
			}
		}
		all := append([]*cli.Command{c}, visible(c.Subcommands)...)
		for _, one := range all {
			if !strings.Contains(page, escapeRoff(one.Usage)) {
				t.Errorf("the page of %s does not say: %s", c.Name, one.Usage)
			}
			for _, f := range one.Flags {
				if v, ok := f.(cli.VisibleFlag); ok && v.IsVisible() && !strings.Contains(page, escapeRoff("--"+f.Names()[0])) {
					t.Errorf("the page of %s lacks --%s of %s", c.Name, f.Names()[0], one.Name)
				}
			}
		}
	}
}
