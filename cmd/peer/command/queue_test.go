package command_test

import (
	"errors"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/quorate/quorate/cmd/peer/command"
)

// A slow producer does not use up --timeout: the node, absent here, is contacted only after stdin has been read.
func TestEnqueueAfterStdin(t *testing.T) {
	app, _, errs := acme()
	app.Reader = iotest.ErrReader(errors.New("cut off"))
	command.Run(t.Context(), app, []string{"acme", "cluster", "queue", "enqueue", "jobs", "-", "--socket", t.TempDir() + "/none"})
	if !strings.Contains(errs.String(), "cut off") {
		t.Errorf("stdin was not read first: %s", errs)
	}
}

// File names may contain any bytes. They must be preserved exactly or rejected.
func TestEnqueueOtherBytes(t *testing.T) {
	for _, stdin := range []bool{false, true} {
		app, _, errs := acme()
		word := "caf\xe9"
		if stdin {
			app.Reader, word = strings.NewReader("a\n"+word+"\n"), "-"
		}
		command.Run(t.Context(), app, []string{"acme", "cluster", "queue", "enqueue", "jobs", word, "--socket", t.TempDir() + "/none"})
		if !strings.Contains(errs.String(), `the item "caf\xe9" is not UTF-8`) {
			t.Errorf("it was not refused: %s", errs)
		}
	}
}

// The input may be a file without newlines, such as an image.
func TestEnqueueLongLine(t *testing.T) {
	app, _, errs := acme()
	app.Reader = strings.NewReader("a\nb\n" + strings.Repeat("x", 2<<20))
	command.Run(t.Context(), app, []string{"acme", "cluster", "queue", "enqueue", "jobs", "-", "--socket", t.TempDir() + "/none"})
	if !strings.Contains(errs.String(), "line 3 is too large") || !strings.Contains(errs.String(), "do: keep it in a file") {
		t.Errorf("output: %s", errs)
	}
}
