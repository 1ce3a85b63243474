package main

import (
	"context"
	"slices"
	"time"

	"github.com/quorate/quorate/cluster-test/app"
	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/cluster-test/rig"
)

// fleetName is the name of the command, of the application's light load, and of its judge.
const fleetName = "fleet"

// fleetFaults hit the voters of a fleet: they are killed, paused, cut off and replaced.
var fleetFaults = []string{"kill", "kill leader", "pause past TTL", "pause leader", "isolate", "isolate leader", "wipe", "wipe and remove a voter"}

// fleetLoads is one cluster of many machines under the light load. Each part of that has the judge
// of its recipe, which may miss what only its own load does.
func fleetLoads(_ []app.Workload, lasts time.Duration) []load {
	l := load{name: fleetName, least: lasts, most: max(10*time.Minute, lasts), enough: 10, fleet: true}
	for _, r := range app.Workloads {
		if slices.Contains([]string{"lock", "setting", "registry", "assigned", "queue"}, r.Name) {
			l.recipes = append(l.recipes, r)
		}
	}
	return []load{l}
}

// everyMachine judges whether each of so many machines was served.
func everyMachine(h []history.Op, machines int) judge.Verdict {
	return judge.Fleet(h, app.FleetKeys*machines)
}

// servedTime is how long the machines of a fleet have after the last fault until each has done
// everything once.
const servedTime = 3 * time.Minute

// awaitEveryMachine lets the work go on until the judge would miss nothing, or that time is over.
func awaitEveryMachine(ctx context.Context, c *rig.Cluster) error {
	if err := c.Ready(ctx); err != nil {
		return err
	}
	for end := time.Now().Add(servedTime); time.Now().Before(end); {
		h, err := history.Read(c.Histories)
		if err != nil || len(everyMachine(h, len(c.Nodes)).Violations) == 0 {
			return err
		}
		if err := sleep(ctx, 3*time.Second); err != nil {
			return err
		}
	}
	return nil
}

// servedFaults are those that concern machines without a member most.
var servedFaults = []string{
	"kill a member that serves", "pause a member that serves", "isolate a member that serves",
	"kill a guarded machine without a member", "pause a machine without a member", "isolate a machine without a member",
	"kill leader", "pause leader", "isolate leader", "kill all", "compactions", "wipe and remove a voter",
}

// servedLoads are clusters of six machines, of which two have no member. Each has a few of the
// recipes: six processes with all of them are too much for two cores.
func servedLoads(chosen []app.Workload, lasts time.Duration) (all []load) {
	for some := range slices.Chunk(chosen, 3) {
		all = append(all, load{name: "served " + some[0].Name, recipes: some, faults: servedFaults, machines: rig.Voters + 3, most: lasts / 2, enough: 500})
	}
	return all
}
