//go:build unix

package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
)

// scenario is the fixture of a row: nodes that form one cluster unless the row breaks something.
type scenario struct {
	*testing.T
	nodes []*testNode
	vars  map[string]string // for the patterns of a row
}

// testNode is one machine: a configuration, a secret, a data directory and three
// ports of its own on loopback, and the daemon while it runs.
type testNode struct {
	s           *scenario
	dir         string
	name        string
	port        int               // gossip; cluster RPC and raft follow
	conf        map[string]string // the configuration file; "" is left out
	env         []string
	wrapCommand func(*exec.Cmd) *exec.Cmd // wraps the command that checkRejected runs
	clockSkew   time.Duration             // clock skew at startup
	corrupt     bool                      // its state file cannot be read
	daemon      *exec.Cmd
	log         *syncBuffer
	exited      chan struct{}
	notifyConn  *net.UnixConn
}

// rowTimeout bounds one wait on a busy machine. A whole row takes under 10 s on an idle one.
const rowTimeout = 90 * time.Second

func newScenario(t *testing.T, n int) *scenario {
	s := &scenario{T: t, vars: map[string]string{}}
	secret := node.NewSecret()
	for i := range n {
		s.add(string(rune('a'+i)), secret)
	}
	var join []string
	for _, b := range s.nodes {
		join = append(join, b.addr())
	}
	for _, b := range s.nodes {
		b.conf["join"] = list(join...)
	}
	return s
}

// add adds a node that is on nobody's join list.
func (s *scenario) add(name, secret string) *testNode {
	dir := testenv.ShortDir(s.T)
	b := &testNode{s: s, dir: dir, name: name, port: freePorts(s.T)}
	s.nodes = append(s.nodes, b)
	s.Cleanup(b.kill)
	b.conf = map[string]string{
		"name": name, "cluster": "acme", "join": list(b.addr()), "base_port": fmt.Sprint(b.port),
		"data_dir": filepath.Join(dir, "data"), "secret_file": filepath.Join(dir, "secret"), "socket": b.socket(),
	}
	b.write("secret", secret, 0o600)
	return b
}

func (s *scenario) ok(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

func list(items ...string) string { return "[\"" + strings.Join(items, "\", \"") + "\"]" }

func (tn *testNode) addr() string   { return loopAddr(tn.port) }
func (tn *testNode) socket() string { return filepath.Join(tn.dir, "run", "peer.sock") }
func (tn *testNode) data() string   { return tn.conf["data_dir"] }

func loopAddr(port int) string { return fmt.Sprintf("127.0.0.1:%d", port) }

func (tn *testNode) write(name, text string, mode fs.FileMode) string {
	tn.s.Helper()
	path := filepath.Join(tn.dir, name)
	tn.s.ok(os.WriteFile(path, []byte(text), mode))
	tn.s.ok(os.Chmod(path, mode))
	return path
}

// command returns a peer command whose environment has no configuration other than the row's.
func (tn *testNode) command(args ...string) *exec.Cmd {
	c := exec.Command("peer", args...)
	c.Env = slices.DeleteFunc(os.Environ(), func(v string) bool {
		return strings.HasPrefix(v, "PEER_") || strings.HasPrefix(v, "NOTIFY_") || strings.HasPrefix(v, "CREDENTIALS_")
	})
	c.Env = append(c.Env, tn.env...)
	return c
}

// runCommand is peer run with the node's configuration file.
func (tn *testNode) runCommand() *exec.Cmd {
	var text strings.Builder
	for _, k := range slices.Sorted(maps.Keys(tn.conf)) {
		if tn.conf[k] != "" {
			fmt.Fprintf(&text, "%s: %s\n", k, tn.conf[k])
		}
	}
	return tn.command("run", "--config", tn.write("peer.yaml", text.String(), 0o600))
}

// start starts the daemon and waits until it tells systemd that it is ready.
func (tn *testNode) start() {
	tn.s.Helper()
	tn.launch()
	ready := make([]byte, 4096)
	for end := time.Now().Add(rowTimeout); ; {
		tn.notifyConn.SetReadDeadline(time.Now().Add(50 * time.Millisecond)) // fails once the daemon has exited
		n, err := tn.notifyConn.Read(ready)
		if err == nil && bytes.Contains(ready[:n], []byte("READY=1")) {
			return
		}
		select {
		case <-tn.exited:
			tn.s.Fatalf("%s exited with %d before it was ready:\n%s", tn.name, tn.daemon.ProcessState.ExitCode(), tn.log)
		default:
		}
		if time.Now().After(end) {
			tn.s.Fatalf("%s is not ready after %v:\n%s", tn.name, rowTimeout, tn.log)
		}
	}
}

func (tn *testNode) launch() {
	tn.s.Helper()
	at := filepath.Join(tn.dir, "notify")
	os.Remove(at)
	l, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: at, Net: "unixgram"})
	tn.s.ok(err)
	c := tn.runCommand()
	log := &syncBuffer{}
	exited := make(chan struct{})
	c.Env = append(c.Env, "NOTIFY_SOCKET="+at)
	c.Stdout, c.Stderr = log, log
	tn.startAt(c)
	tn.notifyConn = l
	tn.daemon = c
	tn.log = log
	tn.exited = exited
	go func() {
		c.Wait()
		l.Close()
		close(exited)
	}()
}

// stop sends SIGTERM to the daemon, which must exit with 0.
func (tn *testNode) stop() {
	tn.s.Helper()
	if tn.daemon != nil {
		tn.daemon.Process.Signal(syscall.SIGTERM)
		tn.awaitExit()
	}
}

func (tn *testNode) awaitExit() {
	tn.s.Helper()
	if tn.daemon == nil {
		return
	}
	select {
	case <-tn.exited:
	case <-time.After(rowTimeout):
		tn.s.Fatalf("%s does not stop:\n%s", tn.name, tn.log)
	}
	if code := tn.daemon.ProcessState.ExitCode(); code != 0 {
		tn.s.Errorf("%s exited with %d when it was stopped:\n%s", tn.name, code, tn.log)
	}
	tn.daemon = nil
}

func (tn *testNode) kill() {
	if tn.daemon != nil {
		tn.daemon.Process.Kill()
		<-tn.exited
		tn.daemon = nil
	}
}

// runPeer runs a peer command against the running daemon.
func (tn *testNode) runPeer(args ...string) commandResult {
	args = append(args, "--socket", tn.socket())
	if !testenv.All() {
		return runInProcess(tn.socket(), args...)
	}
	c := tn.command(args...)
	out, _ := c.Output()
	return commandResult{code: c.ProcessState.ExitCode(), out: string(out)}
}

// waitReady is the exit code of peer wait-ready --quorum.
func (tn *testNode) waitReady(timeout time.Duration) int {
	return tn.runPeer("wait-ready", "--quorum", "--timeout", timeout.String()).code
}

// formCluster starts all nodes and waits until they are one cluster.
func (s *scenario) formCluster() {
	s.Helper()
	for _, b := range s.nodes {
		if b.daemon == nil {
			b.start()
		}
	}
	ctx, cancel := context.WithTimeout(s.Context(), rowTimeout)
	defer cancel()
	for _, b := range s.nodes {
		if err := (node.Remote{Socket: b.socket()}).WaitReady(ctx, true); err != nil { // as peer wait-ready does, without another process
			s.Fatalf("%s is not ready: %v: %s\n%s", b.name, err, b.problems(), b.log)
		}
	}
}

func (s *scenario) stop() {
	s.Helper()
	for _, b := range s.nodes { // all at once
		if b.daemon != nil {
			b.daemon.Process.Signal(syscall.SIGTERM)
		}
	}
	for _, b := range s.nodes {
		b.awaitExit()
	}
}

// awaitProblem waits for a problem with the given code that satisfies ok, and returns it as peer status -o json shows
// it. On timeout it returns the last problem with that code.
func (tn *testNode) awaitProblem(code string, ok func(node.Problem) bool) node.Problem {
	tn.s.Helper()
	var seen *node.Problem
	find := func(ps []node.Problem) bool {
		for _, p := range ps {
			if p.Code != code {
				continue
			}
			seen = &p
			if ok(p) {
				return true
			}
		}
		return false
	}
	var last string
	for end := time.Now().Add(rowTimeout); time.Now().Before(end); time.Sleep(20 * time.Millisecond) {
		s, err := tn.fetchStatus()
		if err != nil || !find(s.Problems) {
			last = fmt.Sprintf("%v %v", s.Problems, err)
			continue
		}
		output := tn.runPeer("status", "-o", "json")
		if output.code != 0 {
			last = fmt.Sprint("peer status ended with ", output.code)
			continue
		}
		var shown node.Status
		tn.s.ok(json.Unmarshal([]byte(output.out), &shown))
		if find(shown.Problems) {
			return *seen
		}
	}
	if seen != nil {
		return *seen
	}
	tn.s.Fatalf("%s has no problem %s after %v, but %s\n%s", tn.name, code, rowTimeout, last, tn.log)
	return node.Problem{}
}

func (tn *testNode) fetchStatus() (node.Status, error) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	return node.Remote{Socket: tn.socket()}.Status(ctx)
}

func (tn *testNode) problems() string {
	s, err := tn.fetchStatus()
	return fmt.Sprint(s.Phase, " ", s.Problems, " ", err)
}

// state is the content of the state file, or zero if there is none.
type state struct {
	peerState
	Peers []peerState `json:"peers"`
}

type peerState struct {
	ID     string `json:"id"`
	Starts int    `json:"starts"`
}

func (tn *testNode) state() (st state) {
	tn.s.Helper()
	text, err := os.ReadFile(filepath.Join(tn.data(), "state.json"))
	if errors.Is(err, fs.ErrNotExist) {
		return st
	}
	tn.s.ok(err)
	tn.s.ok(json.Unmarshal(text, &st))
	return st
}
