// Apps runs other software on the ports of applications, and measures these beside a stock etcd:
//
//	cd cluster-test
//	go run ./cmd/apps patroni [--only loopback,network,move]
//	go run ./cmd/apps figures [--takeovers 10] [--json FILE]
//
// patroni kills the primary, its node, and both, while rows are written. It also moves Patroni over from
// a stock etcd. It ends with 1 if an acknowledged row is lost, and with 2 if it could not be run.
//
// Patroni needs root and Debian: the packages patroni and postgresql are installed if they are missing.
// figures needs neither with --takeovers 0.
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
)

var errBroken = errors.New("a promise was broken")

// programs are the binaries of a run, and its directory.
type programs struct{ dir, peer, etcd string }

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, os.Args[1:])
	stop()
	if err == nil {
		return
	}
	fmt.Fprintln(os.Stderr, "apps:", err)
	if errors.Is(err, errBroken) {
		os.Exit(1)
	}
	os.Exit(2)
}

func run(ctx context.Context, args []string) (err error) {
	if len(args) == 0 || args[0] != "patroni" && args[0] != "figures" {
		return errors.New("usage: apps patroni|figures [--help]")
	}
	var p programs
	flags := flag.NewFlagSet("apps "+args[0], flag.ExitOnError)
	flags.StringVar(&p.peer, "peer", "", "use this binary of peer, and build none")
	flags.StringVar(&p.etcd, "etcd", "", "use this binary of etcd, and build none")
	only := flags.String("only", "loopback,network,move", "patroni: the parts to run")
	takeovers := flags.Int("takeovers", 10, "figures: how often the machine of Patroni's primary loses power")
	file := flags.String("json", "", "figures: write them into this file too")
	flags.Parse(args[1:])

	if p.dir, err = os.MkdirTemp("", "apps"); err != nil {
		return err
	}
	defer func() {
		if err != nil && ctx.Err() == nil {
			say("the logs are in %s", p.dir)
			return
		}
		os.RemoveAll(p.dir)
	}()
	if err := errors.Join(os.Chmod(p.dir, 0o755), p.build(ctx, &p.peer, "peer", "github.com/quorate/quorate/cmd/peer"), p.build(ctx, &p.etcd, "etcd", "go.etcd.io/etcd/server/v3")); err != nil {
		return err
	}
	if args[0] == "figures" {
		return p.figures(ctx, *takeovers, *file)
	}
	return p.patroni(ctx, strings.Split(*only, ","))
}

func (p programs) build(ctx context.Context, binary *string, name, pkg string) error {
	if *binary != "" {
		return nil
	}
	*binary = filepath.Join(p.dir, name)
	_, err := output(ctx, "go", "build", "-o", *binary, pkg)
	return err
}

// output runs a command to its end.
func output(ctx context.Context, name string, args ...string) (string, error) {
	var said strings.Builder
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Stderr = &said
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s %s: %w: %s", name, strings.Join(args, " "), err, said.String())
	}
	return string(out), nil
}

func say(format string, args ...any) {
	fmt.Fprintf(os.Stderr, "%s %s\n", time.Now().Format(time.TimeOnly), fmt.Sprintf(format, args...))
}

// await waits until ok, for three minutes at most.
func await(ctx context.Context, what string, ok func() bool) error {
	for end := time.Now().Add(3 * time.Minute); !ok(); {
		if time.Now().After(end) {
			return fmt.Errorf("not within three minutes: %s", what)
		}
		if err := sleep(ctx, 250*time.Millisecond); err != nil {
			return err
		}
	}
	return nil
}

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
