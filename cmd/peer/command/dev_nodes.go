package command

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/quorate/quorate/cmd/peer/internal/cmdline"
	"github.com/quorate/quorate/internal/web"
	"github.com/quorate/quorate/node"
)

// stopLimit is the time after which a node that was asked to stop is killed.
const stopLimit = 20 * time.Second

// A fleet is the set of node processes that dev --nodes starts. Only the goroutine of run changes
// the fleet's state. Other goroutines send to the fleet's channels.
type fleet struct {
	c     *call
	dir   string
	plan  plan
	exe   string
	args  []string // the arguments of each process
	nodes []*devNode
	board *board
	begin time.Time

	spawner chan func() // see startOn
	exits   chan exited
	polls   chan pollResult
	asks    chan ask

	ready  bool // all nodes have reached quorum since the start
	ending bool
	failed error
}

// A devNode is one node of the fleet.
type devNode struct {
	name, dir string
	base      int

	cmd      *exec.Cmd // nil if no process runs
	kill     *time.Timer
	state    string // shown to the user: running, paused, stopping, killed, …
	endState string // the state once the process has ended
	again    bool   // restart the node once the process has ended
	waiting  []chan error
	seen     node.Status
	fault    error // the error of the last poll; if set, the field seen is from an earlier poll
}

type (
	exited struct {
		n   *devNode
		err error
	}
	pollResult struct {
		n      *devNode
		status node.Status
		err    error
	}
)

func newFleet(c *call, dir string, p plan) (*fleet, error) {
	exe, err := os.Executable()
	if err != nil {
		return nil, fmt.Errorf("find this program: %w", err)
	}
	f := &fleet{
		c: c, dir: dir, plan: p, exe: exe, args: append(c.again("node"), "--log-level="+c.flags.String("log-level")),
		board: newBoard(c.app.Writer), begin: time.Now(),
		spawner: make(chan func()), exits: make(chan exited), polls: make(chan pollResult), asks: make(chan ask),
	}
	for i, base := range p.Bases {
		name := "n" + strconv.Itoa(i+1)
		f.nodes = append(f.nodes, &devNode{name: name, dir: filepath.Join(dir, name), base: base})
	}
	return f, nil
}

// run starts the nodes. It returns when the command has been stopped and all nodes have exited.
func (f *fleet) run() error {
	control, err := f.listen()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(f.c.ctx))
	var helpers sync.WaitGroup
	defer helpers.Wait()
	defer cancel()
	helpers.Go(func() { f.startOn(ctx) })
	helpers.Go(func() { f.serve(ctx, control) })
	for _, n := range f.nodes {
		helpers.Go(func() { f.watch(ctx, n) })
	}
	f.board.say(fmt.Sprintf("starting %d nodes in %s", len(f.nodes), f.dir))
	for _, n := range f.nodes {
		if err := f.start(n); err != nil {
			f.failed = err
			f.end()
			break
		}
	}
	asked := f.c.ctx.Done()
	for f.alive() || !f.ending {
		f.board.rows(f.rows())
		select {
		case <-asked:
			asked = nil
			f.end()
		case x := <-f.exits:
			f.ended(x)
		case l := <-f.polls:
			f.notePoll(l)
		case a := <-f.asks:
			a.reply(f.do(a))
		}
	}
	f.board.rows(f.rows())
	return f.failed
}

// startOn starts all processes on one thread that lives as long as the fleet. This is needed
// because on Linux a child is killed when the thread that started it exits; see childAttr.
func (f *fleet) startOn(ctx context.Context) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	for {
		select {
		case <-ctx.Done():
			return
		case do := <-f.spawner:
			do()
		}
	}
}

// start starts the process of a node.
func (f *fleet) start(n *devNode) error {
	if err := os.MkdirAll(n.dir, 0o700); err != nil {
		return failure(codeConfig, n.dir+" cannot be created", err.Error(), "name another directory with --dir")
	}
	log, err := os.OpenFile(n.log(), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return failure(codeConfig, n.log()+" cannot be opened", err.Error(), "name another directory with --dir")
	}
	defer log.Close()
	cmd := exec.Command(f.exe)
	cmd.Args, cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = f.args, log, log, childAttr()
	stdin, err := cmd.StdinPipe()
	if err != nil {
		return fmt.Errorf("start %s: %w", n.name, err)
	}
	done := make(chan error)
	f.spawner <- func() { done <- cmd.Start() }
	if err := <-done; err != nil {
		return fmt.Errorf("start %s: %w", n.name, err)
	}
	n.cmd = cmd
	n.state = "running"
	n.endState = ""
	n.again = false
	n.seen = node.Status{}
	n.fault = nil
	// If the process has already ended, this write fails, and Wait reports the exit.
	json.NewEncoder(stdin).Encode(child{Name: n.name, Dir: n.dir, Base: n.base, plan: f.plan})
	go func() { f.exits <- exited{n, cmd.Wait()} }()
	return nil
}

// stop asks the node's process to shut down cleanly, and kills it after stopLimit.
func (n *devNode) stop(endState string) {
	n.state, n.endState = "stopping", endState
	process := n.cmd.Process
	n.signal(syscall.SIGTERM)
	n.signal(syscall.SIGCONT) // a paused process handles no signal
	if n.kill == nil {
		n.kill = time.AfterFunc(stopLimit, func() { process.Kill() })
	}
}

// signal sends s to the node. It cannot hit an unrelated process, because the node's process is our
// child and has not been waited for.
func (n *devNode) signal(s os.Signal) error {
	if err := n.cmd.Process.Signal(s); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return fmt.Errorf("signal %s: %w", n.name, err)
	}
	return nil
}

func (f *fleet) end() {
	f.ending = true
	for _, n := range f.nodes {
		if n.again {
			n.answer(errStopping)
		}
		n.again = false
		if n.cmd != nil {
			n.stop("stopped")
		}
	}
}

func (f *fleet) alive() bool {
	for _, n := range f.nodes {
		if n.cmd != nil {
			return true
		}
	}
	return false
}

// ended records that a process has exited.
func (f *fleet) ended(x exited) {
	n := x.n
	n.cmd = nil
	if n.kill != nil {
		n.kill.Stop()
		n.kill = nil
	}
	n.state = n.endState
	var err error
	switch {
	case n.again:
		err = f.start(n)
	case n.endState == "":
		n.state = "ended"
		words := fmt.Sprintf("%s exited unexpectedly: %v", n.name, x.err)
		if x.err == nil {
			words = n.name + " exited unexpectedly"
		}
		if last := finalMessages(n.log(), f.c.app.Name); last != "" {
			words += "\n" + last
		}
		f.board.say(words)
		if !f.ready && !f.ending {
			f.failed = failure(codeError, n.name+" exited before the cluster was ready", fmt.Sprint(x.err), "read the node's output above")
			f.end()
		}
	}
	if err != nil {
		n.state = "killed"
	}
	n.answer(err)
}

// answer sends err to the requests that wait for the end of the process.
func (n *devNode) answer(err error) {
	for _, w := range n.waiting {
		w <- err
	}
	n.waiting = nil
}

func (n *devNode) log() string    { return filepath.Join(n.dir, "log") }
func (n *devNode) socket() string { return filepath.Join(n.dir, "peer.sock") }

// finalMessages returns the user-facing messages that are at the end of a log file. These are the lines that begin with
// the program's name.
func finalMessages(file, program string) string {
	text, err := os.ReadFile(file)
	if err != nil {
		return ""
	}
	lines := strings.Split(strings.TrimRight(string(text), "\n"), "\n")
	from := len(lines)
	for from > 0 && strings.HasPrefix(lines[from-1], program+": ") {
		from--
	}
	return strings.Join(lines[from:], "\n")
}

// verbs are the commands that act on a node of dev --nodes, with their help texts.
var verbs = []struct{ name, usage, text string }{
	{"kill", "kill a node of dev --nodes, as a power cut would", "Sends KILL to the node. What the node held is released when its leases expire."},
	{"restart", "start a node of dev --nodes again", "A running node is first shut down gracefully. A paused node is first killed."},
	{"pause", "freeze a node of dev --nodes", "Sends STOP to the node. As when a machine hangs, its connections stay open but\nit does not answer."},
	{"resume", "resume a paused node of dev --nodes", "Sends CONT to the node."},
}

// fleetCommands returns the subcommands of dev.
func fleetCommands() []*cli.Command {
	all := []*cli.Command{childCommand()}
	for _, v := range verbs {
		all = append(all, command(&cli.Command{
			Name: v.name, Usage: v.usage, ArgsUsage: "NODE", Description: v.text,
			Flags: []cli.Flag{
				&cli.StringFlag{Name: "dir", Usage: "use the `DIR` that dev --nodes printed; by default it is derived from PEER_SOCKET", TakesFile: true},
				timeoutFlag("give up after `D`", 30*time.Second),
			},
		}, func(c *call) error { return askFleet(c, v.name) }))
	}
	return all
}

// An ask is a request that another process sends to the fleet, such as to kill a node.
type ask struct {
	verb, node string
	result     chan error
}

// errLater means that the request will be answered later, when the node's process has exited.
var errLater = errors.New("later")

var errStopping = errors.New("the nodes are being stopped")

func (a ask) reply(err error) {
	if err != errLater {
		a.result <- err
	}
}

// do carries out a request. It affects only processes of the fleet.
func (f *fleet) do(a ask) error {
	var n *devNode
	var names []string
	for _, one := range f.nodes {
		names = append(names, one.name)
		if one.name == a.node {
			n = one
		}
	}
	switch {
	case n == nil:
		return fmt.Errorf("there is no node %s: %s", quote(a.node), cmdline.SuggestOrList(a.node, names))
	case f.ending:
		return errStopping
	case n.state == "stopping":
		return fmt.Errorf("%s is being stopped", n.name)
	case a.verb == "restart" && n.cmd == nil:
		return f.start(n)
	case n.cmd == nil:
		return fmt.Errorf("%s does not run: it was %s", n.name, n.state)
	case a.verb == "pause" && n.state == "paused":
		return fmt.Errorf("%s is paused already", n.name)
	case a.verb == "resume" && n.state != "paused":
		return fmt.Errorf("%s is not paused: it is %s", n.name, n.state)
	}
	switch a.verb {
	case "pause":
		n.state = "paused"
		return n.signal(syscall.SIGSTOP)
	case "resume":
		n.state = "running"
		return n.signal(syscall.SIGCONT)
	case "restart":
		n.again = true
		if n.state != "paused" {
			n.stop("killed")
			break
		}
		fallthrough
	case "kill":
		n.state, n.endState = "stopping", "killed"
		if err := n.signal(syscall.SIGKILL); err != nil {
			return err
		}
	default:
		return fmt.Errorf("unknown request %s", quote(a.verb))
	}
	n.waiting = append(n.waiting, a.result)
	return errLater
}

// listen opens the fleet's control socket. The directory is locked, so an
// existing socket was left by a dead process.
func (f *fleet) listen() (net.Listener, error) {
	path := filepath.Join(f.dir, fleetSock)
	if len(path) > 104 {
		return nil, failure(codeConfig, "the path "+path+" is too long for a socket", fmt.Sprintf("it has %d bytes", len(path)), "name a shorter directory with --dir, or set TMPDIR to one")
	}
	os.Remove(path)
	l, err := net.Listen("unix", path)
	if err == nil {
		err = os.Chmod(path, 0o600)
	}
	if err != nil {
		return nil, failure(codeConfig, path+" cannot be opened", err.Error(), "name another directory with --dir")
	}
	return l, nil
}

// serve answers on the socket until ctx ends: POST /v1/VERB?node=NODE.
func (f *fleet) serve(ctx context.Context, l net.Listener) {
	mux := http.NewServeMux()
	mux.HandleFunc("POST /v1/{verb}", func(w http.ResponseWriter, r *http.Request) {
		a := ask{r.PathValue("verb"), r.URL.Query().Get("node"), make(chan error, 1)}
		var err error
		select {
		case f.asks <- a:
			select {
			case err = <-a.result:
			case <-ctx.Done():
				err = errors.New("the nodes were stopped")
			}
		case <-ctx.Done():
			err = errors.New("the nodes were stopped")
		}
		if err != nil {
			http.Error(w, err.Error(), http.StatusConflict)
		}
	})
	server := &http.Server{Handler: mux, ReadTimeout: 5 * time.Second, MaxHeaderBytes: 16 << 10}
	stop := context.AfterFunc(ctx, func() { server.Close() })
	defer stop()
	server.Serve(l) // returns after Close, which also removes the socket
}

// askFleet sends a request, such as kill, to the dev --nodes process that started the nodes.
func askFleet(c *call, verb string) error {
	if c.arg(0) == "" {
		return c.usage("NODE is empty", "an unset variable may be the cause")
	}
	ctx, cancel, err := c.withTimeout()
	if err != nil {
		return err
	}
	defer cancel()
	dir, err := c.fleetDir()
	if err != nil {
		return err
	}
	socket := filepath.Join(dir, fleetSock)
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, (&url.URL{Scheme: "http", Host: "fleet", Path: "/v1/" + verb, RawQuery: url.Values{"node": {c.arg(0)}}.Encode()}).String(), nil)
	if err != nil {
		return fmt.Errorf("ask the nodes: %w", err)
	}
	resp, err := web.Unix(socket).RoundTrip(req)
	var op *net.OpError
	switch {
	case errors.As(err, &op) && op.Op == "dial" && ctx.Err() == nil:
		return failure(codeError, "no nodes are run from "+dir, op.Err.Error(), "see what "+c.self("dev --nodes 3")+" says, and name its directory with --dir")
	case err != nil:
		return fmt.Errorf("%s %s: %w", verb, c.arg(0), err)
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		text, _ := io.ReadAll(io.LimitReader(resp.Body, 4<<10))
		return fmt.Errorf("%s %s: %s", verb, c.arg(0), strings.TrimSpace(string(text)))
	}
	return nil
}

// fleetDir returns the directory of dev --nodes. It is the value of --dir, or else DIR if
// PEER_SOCKET is like DIR/n1/peer.sock.
func (c *call) fleetDir() (string, error) {
	for _, l := range c.flags.Lineage() {
		if l.Command != nil && l.String("dir") != "" {
			return givenPath(l.String("dir")), nil
		}
	}
	if s := os.Getenv(envSocket); s != "" {
		dir := filepath.Dir(filepath.Dir(s))
		if _, err := os.Stat(filepath.Join(dir, fleetSock)); err == nil {
			return dir, nil
		}
	}
	return "", c.usage("--dir is missing", "dev --nodes prints this directory when it starts")
}
