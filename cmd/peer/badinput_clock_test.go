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
	return []badRow{{name: "clock in 1970", boxes: 2, exit: 0, spoil: func(s *scenario) {
		if err := wallclock.Supported(); err != nil {
			s.Skip(err)
		}
		s.nodes[1].clock = -time.Since(time.Unix(0, 0)).Truncate(time.Second)
	}, code: "clock-wrong", what: "the clock of this machine shows 1970-01-01",
		why: "since the machine lost power", do: "set the clock or start a time service",
		fix: func(s *scenario) { s.nodes[1].clock = 0 }}}
}

// startAt starts a daemon whose wall clock is as wrong as the node's from the first
// time that it looks: its clock is set while it waits for its configuration, which
// comes through a pipe.
func (tn *testNode) startAt(c *exec.Cmd) {
	tn.s.Helper()
	if tn.clock == 0 {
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
	tn.s.ok(clock.Set(tn.clock, wallclock.Always))
	_, err = pipe.Write(text)
	tn.s.ok(err)
	tn.s.ok(os.Remove(config))
}
