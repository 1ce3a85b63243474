package command

import (
	"bytes"
	"context"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/urfave/cli/v2"
)

// Guard warns of a wrong directory while the program is still running.
func TestGuardWarnsOfMissingNode(t *testing.T) {
	for want, err := range map[int]error{0: nil, 1: fmt.Errorf("warm: %w", fs.ErrNotExist)} {
		synctest.Test(t, func(t *testing.T) {
			flags := flag.NewFlagSet("", flag.PanicOnError)
			flags.String("data-dir", "D", "")
			var output bytes.Buffer
			c := &call{app: &cli.App{Name: "peer", ErrWriter: &output}, flags: cli.NewContext(nil, flags, nil)}
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
			defer cancel()
			c.keepWarm(ctx, func(context.Context) error { return err })
			if got := strings.Count(output.String(), "no node runs on D yet"); got != want {
				t.Errorf("with %v it says %q", err, output.String())
			}
		})
	}
}

// Nothing is freed while anything else runs in the control group, or in one below it.
func TestProcessesIn(t *testing.T) {
	self := strconv.Itoa(os.Getpid())
	for _, c := range []struct {
		here, below string
		others      int
		fails       bool
	}{
		{here: self},
		{here: self + "\n1", others: 1},
		{here: self, below: "1\n2", others: 2},
		{below: self},                       // where systemd runs it
		{here: "1", others: 1, fails: true}, // another group than that of this process
		{fails: true},
	} {
		dir := t.TempDir()
		for at, text := range map[string]string{dir: c.here, filepath.Join(dir, "below"): c.below} {
			if err := os.MkdirAll(at, 0o700); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(filepath.Join(at, "cgroup.procs"), []byte(text+"\n"), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		if others, err := processesIn(dir); len(others) != c.others || (err != nil) != c.fails {
			t.Errorf("%+v: %q, %v", c, others, err)
		}
	}
}
