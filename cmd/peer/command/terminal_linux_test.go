package command

import (
	"bufio"
	"io"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/urfave/cli/v2"

	"github.com/quorate/quorate/internal/testenv"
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

func TestTerminalGetsNoControlCharacters(t *testing.T) {
	if !testenv.InOwnMounts(t) {
		return
	}
	dir := t.TempDir()
	if err := syscall.Mount("none", dir, "devpts", 0, "newinstance,ptmxmode=0600"); err != nil {
		t.Skip(err)
	}
	defer syscall.Unmount(dir, syscall.MNT_DETACH)
	terminal, err := os.OpenFile(dir+"/ptmx", os.O_RDWR, 0) // a new terminal, which echoes what is written to it
	if err != nil {
		t.Fatal(err)
	}
	defer terminal.Close()
	const value = "a\x1b[2J\u009b\ré\r\n"
	var pipe strings.Builder
	for _, out := range []io.Writer{terminal, &pipe} {
		if err := (&call{app: &cli.App{Writer: out}}).printf("%s", value); err != nil {
			t.Fatal(err)
		}
	}
	shown, err := bufio.NewReader(terminal).ReadString('\n')
	if err != nil || shown != `a\x1b[2J\u009b\ré`+"\r\n" || pipe.String() != value {
		t.Errorf("the terminal gets %q (%v), and a pipe %q", shown, err, &pipe)
	}
}
