//go:build linux && amd64

// Package inside runs a test binary as the only process of one simulated machine. Package sim links it into the
// binary, and starts that in namespaces of its own.
package inside

import (
	"fmt"
	"log"
	"net/netip"
	"os"
	"strconv"
	"syscall"

	"github.com/quorate/quorate/cluster-test/sim/kernel"
)

// Run calls main in the simulated process, and then ends the real one. The tests have passed if main calls os.Exit(0).
func Run(main func()) {
	seed, err := strconv.ParseUint(os.Getenv("QUORATE_SEED"), 10, 64)
	if err != nil {
		log.Fatal("only `ctrun tests` can start this binary")
	}
	// With a tmpfs of its own, each run has the same paths and inodes.
	if err := syscall.Mount("none", "/tmp", "tmpfs", 0, "size=8g"); err != nil {
		log.Fatal(err)
	}
	kernel.Pulse(3) // the first descriptor after the standard ones
	kernel.Run(seed, func(w *kernel.World) {
		box := w.Add("box", netip.MustParseAddr("10.0.0.1"), "/tmp")
		os.Setenv("TMPDIR", box.Disk.Dir)
		p := box.Start(main)
		<-p.Ended
		switch p.Crash {
		case kernel.Exited(0):
			os.Exit(0)
		case kernel.Exited(1): // the tests have said why
		default:
			fmt.Printf("%s\n%s", p.Crash, p.Stack)
		}
		os.Exit(1)
	})
}
