package command

import (
	"io"
	"os"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"
)

func TestNoBinaryDataOnTerminal(t *testing.T) {
	terminal, err := os.OpenFile("/dev/ptmx", os.O_RDWR, 0)
	if err != nil {
		t.Skip(err)
	}
	defer terminal.Close()
	for _, line := range []string{"snapshot save -", "report --file -", "snapshot restore -"} {
		var stderr strings.Builder
		app := &cli.App{Name: "peer", Commands: Commands(), Reader: terminal, Writer: terminal, ErrWriter: &stderr}
		args := append(strings.Fields("peer "+line), "--socket", t.TempDir()+"/none")
		if code := Run(t.Context(), app, args); code != codeUsage || !strings.Contains(stderr.String(), "a terminal") {
			t.Errorf("%s exits with %d: %s", line, code, &stderr)
		}
	}
	for out, want := range map[io.Writer]string{terminal: `"\xff\n"`, io.Discard: "\xff\n"} {
		c := &call{app: &cli.App{Writer: out, ErrWriter: io.Discard}}
		if binary, text := c.displayed([]byte("\xff\n")), c.displayed([]byte("é\n")); binary != want || text != "é\n" {
			t.Errorf("%T gets %q and %q", out, binary, text)
		}
	}
}
