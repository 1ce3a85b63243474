package app

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strconv"
	"sync"
	"syscall"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/recipes"
)

// Two more jobs of a program that calls Main.
const (
	workArg   = "app-work"   // what peer's commands run here
	DaemonArg = "app-daemon" // the application, in the background
)

// commands: each process runs the commands of peer that run a program while they hold something.
// That program and its child, which has a session of its own, record how long they keep working.
type commands struct{ *app }

func newCommands(a *app) use { return commands{a} }

var wrappers = [][]string{
	{"lock", "it"}, {"semaphore", "it"}, {"election", "run", "it"}, {"schedule", "run", "it", "2s"}, {"queue", "receive", "it"},
}

const (
	workFor   = 5 * time.Second // longer than a lease, so that one which nobody ends is seen
	workBeat  = 20 * time.Millisecond
	workChild = "child"
	nodeVar   = "CTRUN_NODE" // tells the program on which machine it runs
)

func (c commands) work(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()
	for _, w := range wrappers {
		running.Go(func() {
			for ctx.Err() == nil {
				c.run(ctx, w...)
				sleep(ctx, 100*time.Millisecond) // without its node it ends at once
			}
		})
	}
	q := recipes.NewQueue[int](c.node, "it", recipes.QueueOptions{})
	for ctx.Err() == nil {
		q.Enqueue(ctx, c.Life)
		sleep(ctx, 2*workFor)
	}
}

// run is one life of a command. When ctx ends, it is killed: what it had started ends all the same.
func (c commands) run(ctx context.Context, args ...string) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	all := append([]string{PeerArg}, args...)
	all = append(all, "--ttl", TTL.String(), "--socket", filepath.Join(c.Dir, "peer.sock"), "--", self, workArg, c.Histories, args[0])
	cmd := exec.CommandContext(ctx, self, all...)
	cmd.Stderr, cmd.Env = os.Stderr, append(os.Environ(), nodeVar+"="+c.Node)
	return cmd.Run()
}

// afterFaults: a command gets its lock, whatever happened to earlier commands.
func (c commands) afterFaults(ctx context.Context) error { return c.run(ctx, wrappers[0]...) }

// orphanFor is how long a command outlives the application that has started it. It meets the node's
// restart in that time. But schedule run never ends by itself, so each kill would add one for good.
const orphanFor = 30 * time.Second

// whileWanted returns the context of a command of peer.
func whileWanted(command string) context.Context {
	if command != "schedule" {
		return context.Background()
	}
	ctx, end := context.WithCancel(context.Background())
	parent := os.Getppid()
	go func() { // as long as the process runs
		defer end()
		for os.Getppid() == parent {
			time.Sleep(time.Second)
		}
		time.Sleep(orphanFor)
	}()
	return ctx
}

// labour is the program that the commands run, or its child.
func labour(dir, name string, child bool) error {
	signal.Ignore(syscall.SIGTERM) // only KILL ends it before its time
	rec, err := history.Create(dir, fmt.Sprint(os.Getenv(nodeVar), ".work-", os.Getpid(), "-", time.Now().UnixNano()))
	if err != nil {
		return err
	}
	fence, err := strconv.ParseInt(os.Getenv("PEER_FENCE"), 10, 64)
	if err != nil {
		return err
	}
	o := rec.For("command").Call(history.Op{Kind: judge.Work, Name: name + os.Getenv("PEER_ITEM"), Fence: fence, Result: history.OK, Live: child})
	rec = rec.For("command")
	if !child {
		c := exec.Command(os.Args[0], append(os.Args[1:], workChild)...)
		c.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
		if err := c.Start(); err != nil {
			return err
		}
		defer func() { c.Process.Kill(); c.Wait() }()
	}
	for end := time.Now().Add(workFor); child || time.Now().Before(end); time.Sleep(workBeat) {
		rec.Return(o) // the last word counts
	}
	return nil
}

// background starts the application in a session of its own, and ends.
func background() error {
	c := exec.Command(os.Args[0], Arg)
	c.Stdin = os.Stdin
	c.Stdout = os.Stdout
	c.Stderr = os.Stderr
	c.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	return c.Start()
}
