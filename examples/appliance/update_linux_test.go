//go:build full

package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"
)

// All boxes get a new binary at the same moment. Each exits only after the one before it has come back.
func TestUpdate(t *testing.T) {
	s := pairedSite(t, 3)
	binary := filepath.Join(s.dir, "acme")
	if out, err := exec.Command("cp", binary, binary+".new").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	type exit struct {
		box int
		err error
	}
	exits := make(chan exit, len(s.running))
	old := s.running
	s.running = map[int]*exec.Cmd{}
	for box, cmd := range old {
		t.Cleanup(func() { cmd.Process.Kill() })
		go func() { exits <- exit{box, cmd.Wait()} }()
	}
	if err := os.Rename(binary+".new", binary); err != nil {
		t.Fatal(err)
	}
	for range old {
		select {
		case e := <-exits:
			if e.err != nil {
				t.Fatalf("%v\n%s", e.err, old[e.box].Stdout)
			}
			time.Sleep(2 * time.Second) // the others would exit by now, if they did not wait
			if len(exits) > 0 {
				t.Fatal("two boxes are down at once")
			}
			s.runCommand(e.box, "systemctl start acme", "")
		case <-time.After(2 * time.Minute):
			t.Fatal("no box takes its turn")
		}
	}
	for box := range old {
		s.runCommand(box, "acme events --since 1h", "maintenance lock, by … maintenance unlock, by")
	}
}
