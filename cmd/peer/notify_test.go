//go:build unix

package main

import (
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/testenv"
)

// manager is systemd's side of sd_notify.
type manager struct {
	t      *testing.T
	conn   *net.UnixConn
	socket string
}

func newManager(t *testing.T, dir string) *manager {
	t.Helper()
	socket := filepath.Join(dir, "notify")
	conn, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: socket, Net: "unixgram"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return &manager{t, conn, socket}
}

// readUntil returns all messages up to the first that has a line with the given prefix.
func (m *manager) readUntil(prefix string) string {
	m.t.Helper()
	var all strings.Builder
	m.conn.SetReadDeadline(time.Now().Add(testTimeout))
	buf := make([]byte, 4096)
	for {
		n, err := m.conn.Read(buf)
		if err != nil {
			m.t.Fatalf("nothing begins with %q: %v; received:\n%s", prefix, err, &all)
		}
		all.WriteString(string(buf[:n]) + "\n")
		for line := range strings.Lines(string(buf[:n])) {
			if strings.HasPrefix(line, prefix) {
				return all.String()
			}
		}
	}
}

// daemon starts peer run and kills it at the end of the test.
func daemon(t *testing.T, m *manager, env []string, args ...string) (*exec.Cmd, *strings.Builder) {
	t.Helper()
	var errs strings.Builder
	cmd := exec.Command("peer", append([]string{"run"}, args...)...)
	cmd.Env = append(os.Environ(), "NOTIFY_SOCKET="+m.socket)
	cmd.Env = append(cmd.Env, env...)
	cmd.Stderr = &errs
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		cmd.Process.Kill()
		cmd.Wait()
	})
	return cmd, &errs
}

// A node reports startup, a timeout extension, readiness, watchdog pings and shutdown.
func TestNotify(t *testing.T) {
	t.Parallel()
	dir := testenv.ShortDir(t)
	m := newManager(t, dir)
	cmd, errs := daemon(t, m, []string{"WATCHDOG_USEC=150000"}, "--data-dir", filepath.Join(dir, "d"), "--socket", filepath.Join(dir, "peer.sock"))
	output := m.readUntil("READY=1")
	if !strings.HasPrefix(output, "STATUS=starting\nEXTEND_TIMEOUT_USEC=") {
		t.Errorf("before it was ready it said\n%s", output)
	}
	if c, err := net.Dial("unix", filepath.Join(dir, "peer.sock")); err != nil {
		t.Errorf("it said that it is ready, and does not listen: %v", err)
	} else {
		c.Close()
	}
	m.readUntil("STATUS=leader, 1 of 1 members, quorum")
	for range 3 {
		m.readUntil("WATCHDOG=1")
	}
	if err := cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	m.readUntil("STOPPING=1")
	if err := cmd.Wait(); err != nil {
		t.Errorf("exit after TERM: %v: %s", err, errs)
	}
}

// Ready means listening: a node that waits for two peers reports READY and what is missing, and pings the watchdog.
func TestNotifyWithoutOthers(t *testing.T) {
	t.Parallel()
	dir := testenv.ShortDir(t)
	m := newManager(t, dir)
	secret, err := exec.Command("peer", "secret", "new").Output()
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "s"), secret, 0o600); err != nil {
		t.Fatal(err)
	}
	port := freePorts(t)
	cmd, errs := daemon(t, m, []string{"WATCHDOG_USEC=150000", "PEER_CLUSTER=acme", "PEER_SECRET_FILE=" + filepath.Join(dir, "s")},
		"--join", loopAddr(port)+","+loopAddr(port+1)+","+loopAddr(port+2), "--ports-gossip", strconv.Itoa(port),
		"--data-dir", filepath.Join(dir, "d"), "--socket", filepath.Join(dir, "peer.sock"))
	m.readUntil("READY=1")
	m.readUntil("STATUS=waiting for 2 of 3 nodes")
	m.readUntil("WATCHDOG=1")
	if err := cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	m.readUntil("STOPPING=1")
	if err := cmd.Wait(); err != nil {
		t.Errorf("exit after TERM: %v: %s", err, errs)
	}
}
