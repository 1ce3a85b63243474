//go:build linux

// Lab runs real daemons on machines that find each other by name, or by the code of a pairing, and measures
// them. Each machine has a network, a host name and an /etc/hosts of its own; DNS is a server in this process.
// It needs root, ip and unshare. No packet leaves the namespaces that it makes.
//
//	go run ./lab [-run REGEXP] [-rounds N] [-peer FILE]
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
	"regexp"
	"syscall"
	"time"
)

var (
	only   = flag.String("run", "", "run only the scenes that match")
	rounds = flag.Int("rounds", 15, "how often each figure is measured")
	peer   = flag.String("peer", "", "the program; if not set, it is built")
	inside = flag.String("inside", "", "set by this command itself: its directory, once it is in its namespaces")
)

var scenes = []struct {
	name string
	play func(*lab)
}{
	{"names/figures", figures}, {"names/hosts", hostsOnly}, {"names/mistakes", mistakes},
	{"names/statefulset", statefulSet}, {"names/deployment", deployment}, {"names/command", command},
	{"names/second-network", secondNetwork},
	{"pairing/figure", firstWrite}, {"pairing/three", three}, {"pairing/burnt", burnt}, {"pairing/addresses", addresses},
	{"pairing/no-cable", noCable}, {"pairing/two-networks", twoNetworks}, {"pairing/ipv6", ipv6}, {"pairing/link", link},
	{"pairing/late-address", lateAddress}, {"pairing/left-behind", leftBehind},
}

func main() {
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	run := enter
	if *inside != "" {
		run = play
	}
	err := run(ctx)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "lab:", err)
		os.Exit(1)
	}
}

// enter builds peer, and runs this command again in a network and with mounts of its own.
func enter(ctx context.Context) error {
	dir, err := os.MkdirTemp("", "qn")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	if *peer == "" {
		*peer = filepath.Join(dir, "peer")
		build := exec.CommandContext(ctx, "go", "build", "-o", *peer, "github.com/quorate/quorate/cmd/peer")
		build.Env = append(os.Environ(), "CGO_ENABLED=0") // as it is shipped, with Go's own resolver
		if out, err := build.CombinedOutput(); err != nil {
			return fmt.Errorf("build peer: %w\n%s", err, out)
		}
	}
	self := exec.CommandContext(ctx, "/proc/self/exe", append([]string{"-inside", dir, "-peer", *peer}, os.Args[1:]...)...)
	self.Stdout, self.Stderr = os.Stdout, os.Stderr
	self.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNET | syscall.CLONE_NEWNS}
	self.Cancel = func() error { return self.Process.Signal(syscall.SIGTERM) }
	if err := self.Run(); errors.Is(err, syscall.EPERM) {
		return errors.New("namespaces need root")
	} else if err != nil {
		return err
	}
	return nil
}

// play runs the scenes, each on empty disks.
func play(ctx context.Context) error {
	wanted, err := regexp.Compile(*only)
	if err != nil {
		return err
	}
	l, err := newLab(ctx, *inside)
	if err != nil {
		return err
	}
	defer l.dns.close()
	var failed []error
	for _, s := range scenes {
		if !wanted.MatchString(s.name) || ctx.Err() != nil {
			continue
		}
		fmt.Println("==", s.name)
		begin := time.Now()
		if err := l.play(s.play); err != nil {
			fmt.Println("FAILED:", err)
			failed = append(failed, errors.New(s.name+" failed"))
		}
		fmt.Printf("   (%.0f s)\n", time.Since(begin).Seconds())
	}
	return errors.Join(failed...)
}
