package app

import (
	"context"
	"slices"

	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
)

// A Workload is one way in which the application uses a recipe, and the judge of its history.
type Workload struct {
	Name  string
	Judge func([]history.Op) judge.Verdict
	Real  bool // it starts programs, so the simulation leaves it out
	start func(*app) use
}

// Workloads are those that the simulation and the smoke run. Each kind of recipe has one, named like its command.
var Workloads = []Workload{
	{Name: "lock", start: newLocks, Judge: judge.Locks},
	{Name: "election", start: newElections, Judge: judge.Elections},
	{Name: "semaphore", start: newSemaphores, Judge: func(h []history.Op) judge.Verdict { return judge.Semaphore(h, initialLimit) }},
	{Name: "queue", start: newQueues, Judge: judge.Queue},
	{Name: "topic", start: newTopics, Judge: judge.Topics},
	{Name: "registry", start: newRegistry, Judge: func(h []history.Op) judge.Verdict { return judge.Registry(h, TTL) }},
	{Name: "assigned", start: newAssignments, Judge: judge.Assigned},
	{Name: "kv", start: newKV, Judge: judge.KV},
	{Name: "keys", start: newTree, Judge: judge.Keys},
	{Name: "bank", start: newBank, Judge: judge.Bank},
	{Name: "views", start: newViews, Judge: judge.Views},
	{Name: "derive", start: newDerivations, Judge: judge.Derivations},
	{Name: "setting", start: newSettings, Judge: judge.Settings},
	{Name: "schedule", start: newSchedules, Judge: judge.Schedules},
	{Name: "files", start: newFiles, Judge: judge.Files},
	{Name: "snapshot", start: newSnapshots, Judge: judge.Snapshots},
	{Name: "command", start: newCommands, Judge: judge.Commands, Real: true},
	{Name: "http-lock", start: newHTTPLocks, Judge: judge.Locks},
	{Name: "http-queue", start: newHTTPQueues, Judge: judge.Queue},
}

// Optional are the workloads that only some plans of the simulation have. The locks need [WithPorts].
var Optional = []Workload{
	{Name: "cron", start: newCrons, Judge: judge.Cron},
	{Name: "port-lock", start: newPortLocks, Judge: judge.Locks},
	{Name: "zookeeper-lock", start: newZooLocks, Judge: judge.Locks},
}

// Members watches the members of the cluster. It runs beside the other workloads.
var Members = Workload{Name: "members", start: newMembers, Judge: judge.Members}

// Find returns the workload of that name.
func Find(name string) (Workload, bool) {
	steady := Workload{Name: "steady", start: newSteady} // for figures
	for _, w := range slices.Concat(Workloads, Optional, []Workload{steady, Members, Witness, Planned}) {
		if w.Name == name {
			return w, true
		}
	}
	return Workload{}, false
}

// A use is a workload at work in one process.
type use interface {
	// work uses the recipe until ctx ends, and ends what it began.
	work(ctx context.Context)
	// afterFaults does what must succeed within patience when no fault is left; an
	// error is a broken promise.
	afterFaults(ctx context.Context) error
}
