package process_test

import (
	"os"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/process"
	"github.com/quorate/quorate/internal/testenv"
)

func TestSinceBootWithoutProc(t *testing.T) {
	if !testenv.InOwnMounts(t) {
		return
	}
	testenv.Mount(t, "/proc", "")
	before, _ := process.Uptime()
	got, known := process.SinceBoot()
	if after, _ := process.Uptime(); !known || got < before || got > after {
		t.Errorf("without /proc: %v, %v; want %v", got, known, before)
	}
	if err := os.WriteFile("/proc/uptime", []byte("1.50 9.00\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if got, _ := process.SinceBoot(); got != 1500*time.Millisecond {
		t.Errorf("in a container with its own uptime: %v", got)
	}
}

func TestUnknownUID(t *testing.T) {
	if testenv.InOwnMounts(t) && (!process.IsUnknownUID("65534") || process.IsUnknownUID("0")) {
		t.Error("in a user namespace, want the overflow UID alone to be unknown")
	}
}
