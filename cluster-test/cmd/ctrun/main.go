// Ctrun proves promises on real processes with real faults:
//
//	cd cluster-test && go run ./cmd/ctrun smoke|full|soak [--only lock,…] [--seed N] [--for D] [--report DIR]
//
// Exit codes: 0 nothing was found; 1 a promise was broken; 2 it could not be run;
// 3 void: too little happened to prove anything.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"strings"
	"syscall"

	"github.com/quorate/quorate/cluster-test/app"
	"github.com/quorate/quorate/cluster-test/failover"
	"github.com/quorate/quorate/cluster-test/host"
	"github.com/quorate/quorate/cluster-test/rig"
)

// The ways in which a run can fail.
var (
	errBroken  = errors.New("a promise was broken")
	errDiffers = errors.New("it came out differently")
	errVoid    = errors.New("void: too little happened to prove anything")
)

type command struct {
	name, does string
	run        func(ctx context.Context, args []string) error
}

var commands = []command{
	{"smoke", "use all recipes together while a few faults befall the nodes, and judge what happened", runShape("smoke")},
	{"soak", "the same for ten minutes, with a hundred faults; then each recipe on six machines, of which two have no member", runShape("soak")},
	{"full", "the same with each recipe alone, and every fault", runShape("full")},
	{fleetName, "have forty machines with one configuration served while their voters are killed, paused, cut off and replaced", runShape(fleetName)},
	{restoresName, "set a node back to a snapshot while a lock is held, and judge the holders", runRestores},
	{"truth", "let a power cut, a cut link, a slow disk or a lack of space befall each shape of cluster, and judge what the nodes say", runScenes("truth")},
	{"advice", "provoke problems, run the commands that they print, and see them go", runScenes("advice")},
	{"replay", "do the same as a run before, with its seed", runReplay},
	{"verify", "do the same as a run before, and compare what came of it with its report", runVerify},
	{"judge", "judge the histories that a run has left again", runJudge},
	{"canary", "let the judges find builds that are known to be bad, and the tests the mutants", runCanary},
	{"stale-leader", "depose raft leaders and count the renewals that are accepted from them", runStale},
	{"figures", "measure how long leader changes, crashes and partitions are felt, and what strangers and a busy host do", runFigures},
	{"fuzz", "run each fuzz target of the module for a while", runFuzz},
	{"boots", "switch machines on for the first time while networks, disks and processes fail, and count the clusters", runBoots},
	{"systemd", "install peer on three hosts by the guide for administrators, and restart, upgrade and break them", runSystemd},
	{"upgrade", "have nodes and commands of older versions and this one in a cluster, and open old data", runUpgrade},
}

func main() {
	app.Main()
	failover.Main()
	host.Main()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	i := -1
	if len(os.Args) > 1 {
		i = slices.IndexFunc(commands, func(c command) bool { return c.name == os.Args[1] })
	}
	if i < 0 {
		fmt.Fprintln(os.Stderr, "usage: ctrun COMMAND [--help]")
		for _, c := range commands {
			fmt.Fprintf(os.Stderr, "  %-14s %s\n", c.name, c.does)
		}
		os.Exit(2)
	}
	err := commands[i].run(ctx, os.Args[2:])
	if err != nil {
		fmt.Fprintln(os.Stderr, "ctrun:", err)
	}
	stop()
	switch {
	case err == nil:
	case errors.Is(err, errBroken), errors.Is(err, errDiffers):
		os.Exit(1)
	case errors.Is(err, errVoid):
		os.Exit(3)
	default:
		os.Exit(2)
	}
}

// source is the directory of the module under test.
func source(ctx context.Context) (string, error) {
	out, err := exec.CommandContext(ctx, "go", "list", "-m", "-f", "{{.Dir}}", "github.com/quorate/quorate").Output()
	if err != nil {
		return "", fmt.Errorf("find the source, from cluster-test: %w", err)
	}
	return strings.TrimSpace(string(out)), nil
}

// newSite begins a run, and reports the leftovers of crashed runs.
func newSite() (*rig.Site, error) {
	site, left, err := rig.NewSite()
	for _, dir := range left {
		fmt.Println("removed what a crashed run had left:", dir)
	}
	return site, err
}
