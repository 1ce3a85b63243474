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

// mounted is peer as part of a product, which takes the signals and ends the context.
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

// product is a program with a node inside: product DIR BASE JOIN. For each line of its
// input it takes the lock of that name, starts a daemon that writes for as long as it
// lives into the file DIR/written, and tells its process ID. After the line "upgrade" it
// starts itself anew and ends.
func product() {
	dir, join := os.Args[1], strings.Split(os.Args[3], ",")
	base, err := strconv.Atoi(os.Args[2])
	if err == nil {
		err = produce(dir, base, join)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "product:", err)
		os.Exit(1)
	}
}

func produce(dir string, base int, join []string) error {
	ctx := context.Background()
	for before, err := strconv.Atoi(os.Getenv("PRODUCT_BEFORE")); err == nil && os.Getppid() == before; {
		time.Sleep(time.Millisecond) // as long as that one lives, it has the directory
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

// startGuarded starts three that are one cluster.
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
		var said bytes.Buffer
		c.Stderr = &said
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
				t.Logf("n%d: %s", i, said.String())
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
		t.Fatalf("it said %q: %v", line, err)
	}
}

func (p *guarded) requestLock(lock string) { fmt.Fprintln(p.in, lock) }

// awaitLock waits until the program has the lock, and says since when.
func (p *guarded) awaitLock(t *testing.T) (pid int, since time.Time) {
	t.Helper()
	var nano int64
	if _, err := fmt.Fscanln(p.out, &pid, &nano); err != nil {
		t.Fatal(err)
	}
	return pid, time.Unix(0, nano)
}

// killHolder kills the program that has the lock, which the next one wants and must have long
// before the TTL is over.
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
		t.Errorf("guard ended with %v", err)
	}
	return since
}

// With guard the next holder need not wait for the TTL of a program that is killed, and
// nothing that the program had started is left when it begins.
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
		t.Errorf("what the dead one had started went on: %v", err)
	}
}

// A program may upgrade itself: it starts its successor, and ends. Guard lets that one live,
// and looks after it.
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

// A program in the background ends in order, just after one of its orphans was killed. Guard exits
// with the program's code.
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
		t.Errorf("guard ended with %v", err)
	}
}
