//go:build unix

package main

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/quorate/quorate/cmd/peer/command"
	"github.com/quorate/quorate/internal/listen"
	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

// mounted runs peer as part of a product that handles signals itself and cancels the context.
func mounted() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	os.Exit(command.Run(ctx, command.App(), os.Args))
}

// lingering is a program that outlives its node: lingering DIR. At the first SIGTERM it closes the node, and prints
// a line. At the second it exits.
func lingering() {
	term := make(chan os.Signal, 2)
	signal.Notify(term, syscall.SIGTERM)
	n, err := node.Start(context.Background(), node.Config{DataDir: os.Args[1], Socket: filepath.Join(os.Args[1], "peer.sock")})
	if err == nil {
		<-term
		err = n.Close()
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "lingering:", err)
		os.Exit(1)
	}
	fmt.Println("closed")
	select {
	case <-term:
	case <-time.After(testTimeout):
	}
}

// product is a program with an embedded node: product DIR BASE JOIN. For each input line it acquires the lock of that
// name, prints its process ID, and starts a daemon that keeps writing to DIR/written. On the line "upgrade" it starts
// its successor and exits.
func product() {
	dir, join := os.Args[1], strings.Split(os.Args[3], ",")
	base, err := strconv.Atoi(os.Args[2])
	if err == nil {
		err = runProduct(dir, base, join)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "product:", err)
		os.Exit(1)
	}
}

func runProduct(dir string, base int, join []string) error {
	ctx := context.Background()
	for before, err := strconv.Atoi(os.Getenv("PRODUCT_BEFORE")); err == nil && os.Getppid() == before; {
		time.Sleep(time.Millisecond) // the predecessor holds the directory until it exits
	}
	n, err := node.Start(ctx, node.Config{
		Name: filepath.Base(dir), Cluster: "guarded", DataDir: dir, Join: join, BasePort: base,
		Secret: node.SecretFile(filepath.Join(filepath.Dir(dir), "secret")),
	})
	if err != nil {
		return err
	}
	if err := n.Ready(ctx); err != nil {
		return err
	}
	fmt.Println("ready")
	for in := bufio.NewScanner(os.Stdin); in.Scan(); {
		if in.Text() == "upgrade" {
			next := exec.Command(os.Args[0], os.Args[1:]...)
			next.Stdin = os.Stdin
			next.Stdout = os.Stdout
			next.Stderr = os.Stderr
			next.Env = append(os.Environ(), "PRODUCT_BEFORE="+strconv.Itoa(os.Getpid()))
			return errors.Join(n.Close(), next.Start())
		}
		if _, err := n.Mutex(in.Text(), recipes.LockOptions{TTL: 30 * time.Second}).Lock(ctx); err != nil {
			return err
		}
		fmt.Println(os.Getpid(), time.Now().UnixNano())
		daemon := exec.Command("setsid", "sh", "-c", `for i in $(seq 5000); do echo >"$0/written"; sleep 0.02; done`, dir)
		if err := daemon.Start(); err != nil {
			return err
		}
	}
	return n.Close()
}

// A guarded is a product under peer guard.
type guarded struct {
	*exec.Cmd
	data string
	in   io.Writer
	out  *bufio.Reader
}

// startGuarded starts a cluster of three guarded products.
func startGuarded(t *testing.T) (all []*guarded) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "secret"), []byte(node.NewSecret()), 0o600); err != nil {
		t.Fatal(err)
	}
	base, release, err := listen.ReservePorts(9)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(release)
	join := fmt.Sprintf("127.0.0.1:%d,127.0.0.1:%d,127.0.0.1:%d", base, base+3, base+6)
	for i := range 3 {
		data := filepath.Join(dir, fmt.Sprint("n", i))
		c := exec.Command("peer", "guard", "--data-dir", data, "--", "product", data, strconv.Itoa(base+3*i), join)
		var output bytes.Buffer
		c.Stderr = &output
		in, err := c.StdinPipe()
		if err != nil {
			t.Fatal(err)
		}
		out, err := c.StdoutPipe()
		if err != nil {
			t.Fatal(err)
		}
		if err := c.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			c.Process.Signal(syscall.SIGTERM) // which guard passes on
			c.Wait()
			if t.Failed() {
				t.Logf("n%d: %s", i, output.String())
			}
		})
		all = append(all, &guarded{c, data, in, bufio.NewReader(out)})
	}
	for _, p := range all {
		p.ready(t)
	}
	return all
}

func (p *guarded) ready(t *testing.T) {
	t.Helper()
	if line, err := p.out.ReadString('\n'); line != "ready\n" {
		t.Fatalf("output: %q: %v", line, err)
	}
}

func (p *guarded) requestLock(lock string) { fmt.Fprintln(p.in, lock) }

// awaitLock waits until the program holds the lock, and returns when it acquired it.
func (p *guarded) awaitLock(t *testing.T) (pid int, since time.Time) {
	t.Helper()
	var nano int64
	if _, err := fmt.Fscanln(p.out, &pid, &nano); err != nil {
		t.Fatal(err)
	}
	return pid, time.Unix(0, nano)
}

// killHolder kills the lock holder, and checks that next acquires the lock long before the TTL expires.
func (p *guarded) killHolder(t *testing.T, pid int, next *guarded, lock string) (since time.Time) {
	t.Helper()
	next.requestLock(lock)
	killed := time.Now()
	if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	_, since = next.awaitLock(t)
	if took := since.Sub(killed); took > 20*time.Second {
		t.Errorf("the next holder came after %v, when the TTL was over", took)
	}
	t.Log("the next holder came after", since.Sub(killed))
	if err := p.Wait(); err == nil || p.ProcessState.ExitCode() != 128+int(syscall.SIGKILL) {
		t.Errorf("guard exited with %v", err)
	}
	return since
}

// With guard, the next holder need not wait for the TTL of a killed program, and none of that program's children is
// still running when it acquires the lock.
func TestGuard(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	all := startGuarded(t)
	all[0].requestLock("the lock")
	pid, _ := all[0].awaitLock(t)
	written := filepath.Join(all[0].data, "written")
	testenv.Eventually(t, 30*time.Second, "the daemon writes", func() bool {
		_, err := os.Stat(written)
		return err == nil
	})
	next := all[0].killHolder(t, pid, all[1], "the lock")
	time.Sleep(50 * time.Millisecond) // for a daemon that should not be there
	if s, err := os.Stat(written); err != nil || s.ModTime().After(next) {
		t.Errorf("a child of the killed program kept running: %v", err)
	}
}

// A program may upgrade itself by starting its successor and exiting. Guard then supervises the successor.
func TestGuardOfASuccessor(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	all := startGuarded(t)
	all[0].requestLock("upgrade")
	all[0].ready(t)
	all[0].requestLock("the lock")
	pid, _ := all[0].awaitLock(t)
	all[0].killHolder(t, pid, all[1], "the lock")
}

// A daemon shuts down gracefully just after one of its orphans was killed. Guard exits with the daemon's code.
func TestGuardOfADaemonWithAKilledOrphan(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	t.Run("while its node runs", func(t *testing.T) { killOrphanOfDaemon(t, false) })
	t.Run("after its node has closed", func(t *testing.T) { killOrphanOfDaemon(t, true) })
}

func killOrphanOfDaemon(t *testing.T, closeFirst bool) {
	t.Parallel()
	dir := testenv.ShortDir(t)
	data := filepath.Join(dir, "d")
	c := exec.Command("peer", "guard", "--data-dir", data, "--", "sh", "-c",
		`lingering "$0" & node=$!; sleep 100 & peer wait-ready --socket "$0/peer.sock" >&2; echo $$ $node $!`, data)
	out, err := c.StdoutPipe()
	if err == nil {
		err = c.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	defer c.Process.Signal(syscall.SIGTERM)
	var shell, daemon, orphan int
	if _, err := fmt.Fscanln(out, &shell, &daemon, &orphan); err != nil {
		t.Fatal(err)
	}
	awaitReaped := func(pid int) {
		for end := time.Now().Add(testTimeout); syscall.Kill(pid, 0) == nil; time.Sleep(time.Millisecond) {
			if time.Now().After(end) {
				t.Fatalf("guard does not reap process %d", pid)
			}
		}
		time.Sleep(400 * time.Millisecond) // guard shows no sign that it has looked at the directory
	}
	closeNode := func() {
		syscall.Kill(daemon, syscall.SIGTERM)
		if _, err := fmt.Fscanln(out, new(string)); err != nil {
			t.Fatal(err)
		}
	}
	awaitReaped(shell)
	if closeFirst {
		closeNode()
	}
	syscall.Kill(orphan, syscall.SIGKILL)
	awaitReaped(orphan)
	if !closeFirst {
		closeNode()
	}
	syscall.Kill(daemon, syscall.SIGTERM)
	if err := c.Wait(); err != nil {
		t.Errorf("guard exited with %v", err)
	}
}
