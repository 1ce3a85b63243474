// Ctrun proves promises under faults, in simulated time and on real processes:
//
//	cd cluster-test && go run ./cmd/ctrun sim --seeds 1-100
//
// Exit codes: 0 nothing was found; 1 a promise was broken; 2 it could not be run;
// 3 void: too little happened to prove anything.
package main

import (
	"context"
	"errors"
	"flag"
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
	{"sim", "play plans of faults on whole clusters in simulated time, and judge what happened", runSim},
	{"search", "play new random plans for a time, and list the seeds that fail", runSearch},
	{"tests", "run the tests of node and embed, unchanged, in simulated time", runTests},
	{"smoke", "use all recipes in real processes while a few faults befall them, with the same judges", runSmoke},
	{"planned", "restart, add, remove and replace real processes under load, and forgive no error on the other machines", runPlanned},
	{"advice", "provoke problems on real machines, run the commands that they print, and see them go", runAdvice},
	{"canary", "let the judges find builds that are known to be bad", runCanary},
	{"figures", "measure how long leader changes, crashes and partitions are felt, and what strangers and a busy host do", runFigures},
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

func usage(flags *flag.FlagSet, line string) func() {
	return func() {
		fmt.Fprintln(flags.Output(), "usage: ctrun", line)
		flags.PrintDefaults()
	}
}
