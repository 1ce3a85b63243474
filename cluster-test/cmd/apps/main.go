// Apps runs other software on the ports of applications, and measures these beside a stock etcd:
//
//	cd cluster-test
//	go run ./cmd/apps patroni [--only loopback,network,move]
//	go run ./cmd/apps figures [--takeovers 10]
//	go run ./cmd/apps kubernetes [--apiserver FILE] [--compare=false]
//	go run ./cmd/apps large [--mib 2048]
//
// patroni kills the primary, its node, and both, while rows are written. It also moves Patroni over from
// a stock etcd. It exits with 1 if an acknowledged row is lost, and with 2 if it could not be run.
//
// kubernetes moves a running kube-apiserver from three stock etcds to three nodes, and back. It exits with 1 if an
// object, an event of a watch or a lease is lost. It needs openssl and kube-apiserver, such as from conda-forge's
// package kubernetes-server. large measures a large database, and needs four times its size on the disk.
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
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/quorate/quorate/cluster-test/bench/figure"
)

var errBroken = errors.New("a promise was broken")

// programs are the binaries of a run, and its directory.
type programs struct{ dir, peer, etcd, etcdctl, etcdutl, apiserver string }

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
	if len(args) == 0 || !slices.Contains([]string{"patroni", "figures", "kubernetes", "large"}, args[0]) {
		return errors.New("usage: apps patroni|figures|kubernetes|large [--help]")
	}
	var p programs
	flags := flag.NewFlagSet("apps "+args[0], flag.ExitOnError)
	flags.StringVar(&p.peer, "peer", "", "use this binary of peer, and build none")
	flags.StringVar(&p.etcd, "etcd", "", "use this binary of etcd, and build none")
	flags.StringVar(&p.etcdctl, "etcdctl", "", "use this binary of etcdctl, and build none")
	flags.StringVar(&p.etcdutl, "etcdutl", "", "use this binary of etcdutl, and build none")
	flags.StringVar(&p.apiserver, "apiserver", "kube-apiserver", "kubernetes: use this binary")
	compare := flags.Bool("compare", true, "kubernetes: also measure it beside a second one on a stock etcd")
	mib := flags.Int("mib", 2048, "large: the size of the data")
	only := flags.String("only", "loopback,network,move", "patroni: the parts to run")
	takeovers := flags.Int("takeovers", 10, "figures: how often the machine of Patroni's primary loses power")
	flags.Parse(args[1:])
	if _, err := exec.LookPath(p.apiserver); err != nil && args[0] == "kubernetes" {
		return fmt.Errorf("%w; get it with micromamba create -p DIR -c conda-forge kubernetes-server, and name it with --apiserver", err)
	}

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
	switch args[0] {
	case "figures":
		return p.figures(ctx, *takeovers)
	case "patroni":
		return p.patroni(ctx, strings.Split(*only, ","))
	}
	if err := errors.Join(p.build(ctx, &p.etcdctl, "etcdctl", "go.etcd.io/etcd/etcdctl/v3"), p.build(ctx, &p.etcdutl, "etcdutl", "go.etcd.io/etcd/etcdutl/v3")); err != nil {
		return err
	}
	var rows []figure.Row
	if args[0] == "large" {
		rows, err = p.large(ctx, *mib)
	} else {
		rows, err = p.kubernetes(ctx, *compare)
	}
	say("the load of the machine is %s", figure.Load())
	return errors.Join(err, figure.Table(os.Stdout, rows))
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
