//go:build unix

package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"github.com/quorate/quorate/internal/wallclock"
)

func clockRows() []badRow {
	return []badRow{{name: "clock in 1970", nodes: 2, exit: 0, setup: func(s *scenario) {
		if err := wallclock.Supported(); err != nil {
			s.Skip(err)
		}
		s.nodes[1].clockSkew = -time.Since(time.Unix(0, 0)).Truncate(time.Second)
	}, code: "clock-wrong", what: "the clock of this machine shows 1970-01-01",
		why: "since the machine lost power", do: "set the clock or start a time service",
		fix: func(s *scenario) { s.nodes[1].clockSkew = 0 }}}
}

// startAt starts a daemon whose wall clock is skewed from its first reading. The clock is set while the daemon blocks
// on its configuration file, which is a named pipe.
func (tn *testNode) startAt(c *exec.Cmd) {
	tn.s.Helper()
	if tn.clockSkew == 0 {
		tn.s.ok(c.Start())
		return
	}
	config := filepath.Join(tn.dir, "peer.yaml")
	text, err := os.ReadFile(config)
	tn.s.ok(err)
	tn.s.ok(os.Remove(config))
	tn.s.ok(syscall.Mkfifo(config, 0o600))
	tn.s.ok(c.Start())
	pipe, err := os.OpenFile(config, os.O_WRONLY, 0) // waits until it is read
	tn.s.ok(err)
	defer pipe.Close()
	clock, err := wallclock.Open(c.Process.Pid)
	tn.s.ok(err)
	defer clock.Close()
	tn.s.ok(clock.Set(tn.clockSkew, wallclock.Always))
	_, err = pipe.Write(text)
	tn.s.ok(err)
	tn.s.ok(os.Remove(config))
}
