//go:build unix

package wallclock

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"
)

// childArg makes the test binary print its wall and monotonic clocks for each input line.
const childArg = "clock-child"

func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == childArg {
		began := time.Now()
		for in := bufio.NewScanner(os.Stdin); in.Scan(); {
			now := time.Now()
			fmt.Println(now.UnixNano(), int64(now.Sub(began)))
		}
		os.Exit(0)
	}
	os.Exit(m.Run())
}

// TestSet checks that Set changes only the wall clock, works repeatedly, and can alternate with the correct time.
func TestSet(t *testing.T) {
	if err := Supported(); err != nil {
		t.Skip(err)
	}
	cmd := exec.Command(os.Args[0], childArg)
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	began := time.Now()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer cmd.Wait()
	defer in.Close()
	lines := bufio.NewReader(out)
	ask := func() (wrong, ran time.Duration) {
		var wall, mono int64
		asked := time.Now()
		fmt.Fprintln(in)
		if _, err := fmt.Fscanln(lines, &wall, &mono); err != nil {
			t.Fatal(err)
		}
		return time.Unix(0, wall).Sub(asked.Round(0)), time.Duration(mono)
	}
	last := time.Duration(0)
	check := func(by time.Duration) (is bool) {
		t.Helper()
		wrong, ran := ask()
		if ran < last || ran > time.Since(began) {
			t.Fatalf("its monotonic clock went from %v to %v, %v after its start", last, ran, time.Since(began))
		}
		last = ran
		return wrong >= by && wrong < by+time.Minute
	}
	if !check(0) { // also waits for the child's runtime to start
		t.Fatal("its clock is wrong already")
	}
	clock, err := Open(cmd.Process.Pid)
	if err != nil {
		t.Fatal(err)
	}
	set := func(by time.Duration, when int32) {
		t.Helper()
		cmd.Process.Signal(syscall.SIGSTOP)
		if _, err := syscall.Wait4(cmd.Process.Pid, nil, syscall.WUNTRACED, nil); err != nil {
			t.Fatal(err)
		}
		defer cmd.Process.Signal(syscall.SIGCONT)
		if err := clock.Set(by, when); err != nil {
			t.Fatal(err)
		}
	}
	for _, by := range []time.Duration{-50 * 365 * 24 * time.Hour, time.Hour, 0} {
		set(by, Always)
		if !check(by) {
			t.Errorf("its clock is not wrong by %v", by)
		}
	}
	if err := clock.Close(); err != nil {
		t.Fatal(err)
	}
	if clock, err = Open(cmd.Process.Pid); err != nil { // once more, as another fault does
		t.Fatal(err)
	}
	defer clock.Close()
	set(-time.Hour, Alternating)
	right, wrong := 0, 0
	for right == 0 || wrong == 0 { // an eighth of a second each
		switch {
		case check(0):
			right++
		case check(-time.Hour):
			wrong++
		}
	}
	if err := clock.Set(100*365*24*time.Hour, Always); err == nil {
		t.Error("a clock was set by a hundred years")
	}
}
