//go:build full

package main

import (
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/lan"
	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
)

const machineVar = "VIP_MACHINE" // makes the test's program that of a machine

func TestMain(m *testing.M) {
	if os.Getenv(machineVar) != "" {
		main()
		return
	}
	os.Exit(m.Run())
}

// TestThreeMachines checks that the address moves when its holder is partitioned, and that no ping gets two replies.
func TestThreeMachines(t *testing.T) {
	testenv.Long(t)
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	l, err := lan.New(3)
	if err != nil {
		t.Skip(err)
	}
	t.Cleanup(l.Close)
	watch, err := l.Watch(10*time.Millisecond, netip.MustParseAddr("10.98.0.100"))
	check(err)
	t.Cleanup(watch.Close)
	secret, data := filepath.Join(t.TempDir(), "secret"), []string{t.TempDir(), t.TempDir(), t.TempDir()}
	check(os.WriteFile(secret, []byte(node.NewSecret()+"\n"), 0o600))
	start := func(i int) {
		cmd := exec.Command(os.Args[0], "-join", "10.98.0.1,10.98.0.2,10.98.0.3", "-secret", secret,
			"-data", filepath.Join(data[i], "d"), "-address", "10.98.0.100/24")
		cmd.Env, cmd.Stderr = append(os.Environ(), machineVar+"=1"), t.Output()
		cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
		l.Machines[i].Do(func() { err = cmd.Start() })
		check(err)
		t.Cleanup(func() { cmd.Process.Kill(); cmd.Wait() })
	}
	next := func(not int) int {
		t.Helper()
		for since := time.Now(); time.Since(since) < 2*time.Minute; time.Sleep(50 * time.Millisecond) {
			for _, a := range watch.Since(since) {
				if a.Kind == lan.Ping && a.Machine != not {
					return a.Machine
				}
			}
		}
		t.Fatalf("no machine but %d answers", not)
		return not
	}
	for i := range l.Machines {
		start(i)
	}
	first := next(-1)
	check(l.Cut(first, true))
	next(first)
	if n := lan.CountDuplicates(watch.Since(time.Time{})); n > 0 {
		t.Errorf("two machines have answered %d pings", n)
	}
}
