// Zookeeper checks the ZooKeeper port against Debian's ZooKeeper and Curator:
//
//	cd cluster-test
//	go run ./zookeeper compare [--seed N] [--rounds N]
//	go run ./zookeeper faults [--only kill,pause,cut,slow,full] [--on leader,follower,served]
//	go run ./zookeeper figures [--sync D]
//	go run ./zookeeper import
//
// compare sends the same random requests to a ZooKeeper and to three nodes, and compares the answers, the events
// and their order. Then it imports that ZooKeeper, and compares the copy. faults runs Curator's lock, leader latch
// and cache while nodes are killed, paused and cut off, and have slow and full disks; it needs root.
// figures measures three nodes beside three ZooKeeper servers, and import their memory after an import.
//
// It exits with 1 if the port is wrong, and with 2 if it could not be run. Missing packages are installed from Debian.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/quorate/quorate/cluster-test/rig"
	"github.com/quorate/quorate/cluster-test/slowsync"
)

var errWrong = errors.New("wrong")

// A run has the processes and files of one command.
type run struct {
	*rig.Site
	peer string
	disk *slowsync.Disk // of all servers; nil: the machine's
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := command(ctx, os.Args[1:])
	stop()
	if err == nil {
		return
	}
	fmt.Fprintln(os.Stderr, "zookeeper:", err)
	if errors.Is(err, errWrong) {
		os.Exit(1)
	}
	os.Exit(2)
}

func command(ctx context.Context, args []string) (err error) {
	var r run
	flags := flag.NewFlagSet("zookeeper", flag.ExitOnError)
	flags.StringVar(&r.peer, "peer", "", "use this binary of peer, and build none")
	seed := flags.Uint64("seed", uint64(time.Now().Unix()), "compare: of the random requests")
	rounds := flags.Int("rounds", 600, "compare: bursts of requests")
	only := flags.String("only", "", "faults: the kinds of fault; figures: words of the rows")
	on := flags.String("on", "leader,follower,served", "faults: the nodes that have them")
	syncs := flags.Duration("sync", 0, "figures: each sync of both sides takes so long")
	commands := map[string]func() error{
		"compare": func() error { return r.compare(ctx, *seed, *rounds) },
		"faults":  func() error { return r.faults(ctx, words(*only), words(*on)) },
		"figures": func() error { return r.figures(ctx, words(*only)) },
		"import":  func() error { return r.imported(ctx) },
	}
	if len(args) == 0 || commands[args[0]] == nil {
		return errors.New("usage: zookeeper compare|faults|figures|import [--help]")
	}
	flags.Parse(args[1:])
	if err := install(ctx); err != nil {
		return err
	}
	r.disk = slowsync.Taking(*syncs)
	defer r.disk.Close()
	if r.Site, _, err = rig.NewSite(); err != nil {
		return err
	}
	defer func() {
		keep := err != nil && ctx.Err() == nil
		if keep {
			say("the logs are in %s", r.Dir)
		}
		err = errors.Join(err, r.End(keep))
	}()
	if r.peer == "" {
		r.peer = filepath.Join(r.Dir, "peer")
		if _, err := output(ctx, "go", "build", "-o", r.peer, "github.com/quorate/quorate/cmd/peer"); err != nil {
			return err
		}
	}
	return commands[args[0]]()
}

func words(list string) []string {
	return strings.FieldsFunc(list, func(r rune) bool { return r == ',' })
}

// jars returns a class path of Debian's libraries. Their manifests name what they need themselves.
func jars(names ...string) string {
	return "/usr/share/java/" + strings.Join(names, ".jar:/usr/share/java/") + ".jar"
}

func install(ctx context.Context) error {
	_, server := os.Stat(jars("zookeeper"))
	_, curator := os.Stat(jars("curator-recipes"))
	_, compiler := exec.LookPath("javac")
	if errors.Join(server, curator, compiler) == nil {
		return nil
	}
	say("installing ZooKeeper, Curator and Java")
	if _, err := output(ctx, "apt-get", "update", "-q"); err != nil {
		return err
	}
	_, err := output(ctx, "env", "DEBIAN_FRONTEND=noninteractive", "apt-get", "install", "-qy", "--no-install-recommends", "zookeeper", "libcurator-recipes-java", "default-jdk-headless")
	return err
}

// output runs a command to its end.
func output(ctx context.Context, name string, args ...string) (string, error) {
	out, err := exec.CommandContext(ctx, name, args...).CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%s %s: %w: %s", name, strings.Join(args, " "), err, out)
	}
	return string(out), nil
}

func say(format string, args ...any) {
	fmt.Fprintf(os.Stderr, "%s %s\n", time.Now().Format(time.TimeOnly), fmt.Sprintf(format, args...))
}

// await calls try until it succeeds, for two minutes at most.
func await(ctx context.Context, every time.Duration, try func() error) error {
	for end := time.Now().Add(2 * time.Minute); ; time.Sleep(every) {
		if err := try(); err == nil || ctx.Err() != nil || time.Now().After(end) {
			return err
		}
	}
}
