// Package app is the product under test: a program with a node inside that uses
// every recipe and records what it sees. The simulation calls [Start]. The rig starts it as a
// process, and talks to it over its pipes.
package app

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/cluster-test/resource"
	"github.com/quorate/quorate/cmd/peer/command"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/zookeeper"
)

// Arg makes a program that calls Main the application, and PeerArg makes it peer, with the
// arguments that follow.
const (
	Arg     = "app-child"
	PeerArg = "app-peer"
)

// Config is the first line of the application's standard input, as JSON.
type Config struct {
	Node      string   // its name
	Life      int      // how often it was started; each life has its own history
	Dir       string   // of its data and socket
	Secret    string   // the file
	AlsoTrust string   // the file of a second secret, if any
	AppPorts  [2]int   // of [WithPorts], for etcd and for ZooKeeper; without them a process has no application
	Join      []string // gossip addresses; none for a single box
	BasePort  int
	Voters    int
	Histories string // the directory
	Resource  string // the socket
	Recipes   []string
	Seed      uint64
	Pace      time.Duration // the longest time that a client rests between two operations
	Light     bool          // it has a fifth of the clients and names, and Pace holds for all that it does

	EmptyAt int64 // when the machine last got an empty disk, by history.Now; 0 if unknown, or if an older disk has returned

	Zone      string   // of cron lines; if empty, UTC
	Short     bool     // locks and elections have TTLs below two seconds
	Focus     []string // recipes that have FocusPace instead
	FocusPace time.Duration
}

// Later lines of standard input are commands of one word. The program repeats the word when it is
// done. The end of input ends the program.
const (
	Rest   = "rest"   // no new work is begun, and what was begun is over
	Settle = "settle" // with all at rest and no fault left: what must be so at last
)

// Process is the name of this process in histories.
func (c Config) Process() string { return fmt.Sprint(c.Node, ".", c.Life) }

// Data is where the node has its data. A disk may be mounted there.
func (c Config) Data() string { return filepath.Join(c.Dir, "data") }

// Main is the application, its guard or peer, if this process was started as one. It does
// not return then.
func Main() {
	var err error
	switch {
	case len(os.Args) == 2 && os.Args[1] == Arg:
		err = run(os.Stdin, os.Stdout)
	case len(os.Args) > 2 && os.Args[1] == PeerArg:
		os.Exit(command.Run(whileWanted(os.Args[2]), command.App(), append([]string{"peer"}, os.Args[2:]...)))
	case len(os.Args) > 3 && os.Args[1] == workArg:
		err = labour(os.Args[2], os.Args[3], len(os.Args) > 4)
	case len(os.Args) == 2 && os.Args[1] == DaemonArg:
		err = background()
	case len(os.Args) == 3 && os.Args[1] == GuardArg:
		err = guard(os.Args[2])
	default:
		return
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "app:", err)
		os.Exit(1)
	}
	os.Exit(0)
}

func run(in io.Reader, out io.Writer) (err error) {
	lines := bufio.NewScanner(in)
	if !lines.Scan() {
		return errors.New("there is no configuration")
	}
	a := &app{}
	if err := json.Unmarshal(lines.Bytes(), &a.Config); err != nil {
		return err
	}
	if a.rec, err = history.Create(a.Histories, a.Process()); err != nil {
		return err
	}
	counters, err := resource.Dial(a.Resource)
	if err != nil {
		return err
	}
	defer counters.Close()
	a.resource = counters
	if a.node, err = node.Start(context.Background(), a.nodeConfig()); err != nil {
		return err
	}
	go func() { // as long as the program runs
		<-a.node.Done()
		if err := a.node.Err(); err != nil {
			fmt.Fprintln(os.Stderr, "app: the node ended:", err)
			os.Exit(1) // whoever started the program starts it again
		}
	}()
	err = a.serve(lines, out)
	return errors.Join(err, a.node.Close(), a.rec.Close())
}

func (c Config) nodeConfig() node.Config {
	cfg := node.Config{
		Name: c.Node, Snapshots: node.Snapshots{Every: snapshotEvery}, Files: node.FilesConfig{Dir: c.FilesDir()},
		DataDir: c.Data(), Socket: filepath.Join(c.Dir, "peer.sock"), TTL: TTL,
		Logger: slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn})),
	}
	if len(c.Join) > 0 {
		cfg.Cluster, cfg.Join, cfg.Secret, cfg.BasePort, cfg.Voters = "rig", c.Join, node.SecretFile(c.Secret), c.BasePort, c.Voters
	}
	if c.AlsoTrust != "" {
		cfg.AlsoTrust = node.SecretFile(c.AlsoTrust)
	}
	if c.AppPorts[0] != 0 {
		ports := WithPorts
		ports.Port, ports.ZooKeeper = c.AppPorts[0], c.AppPorts[1]
		cfg.Apps, cfg.ZooKeeper = []node.App{ports}, zookeeper.Serve
	}
	return cfg
}

func (a *app) serve(lines *bufio.Scanner, out io.Writer) error {
	var watching sync.WaitGroup
	defer watching.Wait()
	end := make(chan struct{})
	defer close(end)
	watching.Go(func() { a.watchStalls(end) })
	watching.Go(func() { a.watchAnswers(end) })
	p, err := Start(a.Config, a.node, a.rec, a.resource)
	if err != nil {
		return err
	}
	defer p.Rest()
	for lines.Scan() {
		switch line := lines.Text(); {
		case strings.HasPrefix(line, Churn):
			if err := churn(line); err != nil {
				return err
			}
		case line == Rest:
			p.Rest()
		case line == Settle:
			p.Settle()
		default:
			return fmt.Errorf("asked for %q", line)
		}
		fmt.Fprintln(out, lines.Text())
	}
	return lines.Err()
}

// watchAnswers records when a majority did not answer this process in time for its leases. The
// cause may be a fault, or a busy machine.
func (a *app) watchAnswers(end <-chan struct{}) {
	const long = TTL / 3
	t := time.NewTicker(long / 2)
	defer t.Stop()
	for {
		select {
		case <-t.C:
		case <-end:
			return
		}
		began := history.Now()
		ctx, cancel := context.WithTimeout(context.Background(), long)
		_, err := a.node.Etcd().Get(ctx, "answers")
		if err == nil { // the proof of a lease also takes a renewal, which only the leader answers
			_, err = a.node.Etcd().KeepAliveOnce(ctx, 1)
		}
		cancel()
		if !errors.Is(err, rpctypes.ErrLeaseNotFound) {
			a.rec.Note(history.Op{Kind: judge.Slow, Call: began, Return: history.Now()})
		}
	}
}

// watchStalls records when this process was not scheduled, for whatever reason. Only then may a
// context end late.
func (a *app) watchStalls(end <-chan struct{}) {
	const long = 100 * time.Millisecond
	t := time.NewTicker(long / 10)
	defer t.Stop()
	last := history.Now()
	for {
		select {
		case <-t.C:
		case <-end:
			return
		}
		now := history.Now()
		if now-last > int64(long) {
			a.rec.Note(history.Op{Kind: judge.Stall, Call: last, Return: now})
		}
		last = now
	}
}
