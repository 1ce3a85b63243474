//go:build linux && amd64

// Simulate plays one plan. Package sim builds it with the overlay, and starts it in namespaces of its own.
// It reads the plan as JSON. It writes the whole plan, which it may have drawn, and then the result.
package main

import (
	"encoding/json"
	"flag"
	"log"
	"os"
	"runtime/pprof"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/quorate/quorate/cluster-test/sim/boots"
	"github.com/quorate/quorate/cluster-test/sim/kernel"
	"github.com/quorate/quorate/cluster-test/sim/plan"
	"github.com/quorate/quorate/cluster-test/sim/site"
)

// root gets a tmpfs, so that all runs have the same paths and inodes.
const root = "/tmp"

func main() {
	debug := flag.Bool("debug", false, "add each operation to the log, and the goroutines of a site that is stuck")
	profile := flag.String("profile", "", "write a profile of processor time into this `file`")
	flag.Parse()
	log.SetFlags(0)
	if *profile != "" {
		f, err := os.Create(*profile)
		must(err)
		must(pprof.StartCPUProfile(f))
	}
	var p plan.Plan
	must(json.NewDecoder(os.Stdin).Decode(&p))
	hideZoneFiles()
	prometheus.DefaultRegisterer = registries{}
	p, err := site.Complete(p)
	must(err)
	time.Local, err = site.Zone(p)
	must(err)
	if !p.Date.IsZero() {
		kernel.Epoch = p.Date
	}
	out := json.NewEncoder(os.Stdout)
	must(out.Encode(p))
	// Only the used part takes memory. With a large database, its snapshots and their copies, that exceeds 8 GiB.
	must(syscall.Mount("none", root, "tmpfs", 0, "size=16g"))

	kernel.Pulse(3)                // the first descriptor after the standard ones
	over := make(chan plan.Result) // made outside the simulation, like the goroutine of the profile
	go kernel.Run(p.Seed, func(w *kernel.World) {
		play := site.Play
		if p.Shape == site.FirstBoots {
			play = boots.Play
		}
		r := play(w, p, root, *debug)
		r.Plan, r.Lasted, r.Hash = p, w.Now(), r.Hash^w.Trace()
		w.Halt(func() { over <- r })
	})
	r := <-over
	pprof.StopCPUProfile()
	must(out.Encode(r))
}

// hideZoneFiles leaves this process only Go's own zone files, which are the same on each host. They also give the
// coming years by a rule, where those of Debian list them.
func hideZoneFiles() {
	for _, dir := range []string{"/usr/share/zoneinfo", "/usr/share/lib/zoneinfo", "/usr/lib/locale/TZ", "/etc/zoneinfo"} {
		if _, err := os.Stat(dir); err == nil {
			must(syscall.Mount("none", dir, "tmpfs", 0, ""))
		}
	}
}

func must(err error) {
	if err != nil {
		log.Print(err)
		os.Exit(2)
	}
}
