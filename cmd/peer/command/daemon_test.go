package command

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/listen"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
)

// fakeSystemd returns a supervisor, and a function that drains its notifications, one per line.
func fakeSystemd(t *testing.T) (supervisor, func() string) {
	t.Helper()
	dir := testenv.ShortDir(t)
	conn, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: filepath.Join(dir, "n"), Net: "unixgram"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	t.Setenv("NOTIFY_SOCKET", filepath.Join(dir, "n"))
	s := supervisor{log: slog.New(slog.DiscardHandler)}
	return s, func() string {
		s.notify("END=1") // datagrams arrive in order
		var all strings.Builder
		buf := make([]byte, 4096)
		for conn.SetReadDeadline(time.Now().Add(10 * time.Second)); ; {
			n, err := conn.Read(buf)
			if err != nil {
				t.Fatalf("%v; received:\n%s", err, &all)
			}
			if string(buf[:n]) == "END=1" {
				return all.String()
			}
			all.WriteString(strings.ReplaceAll(string(buf[:n]), "\n", " ") + "\n")
		}
	}
}

// The watchdog is fed by a healthy node, and by nothing else.
func TestWatchdogPing(t *testing.T) {
	sup, output := fakeSystemd(t)
	sup.pingWatchdog(t.Context(), time.Second, func(context.Context) error { return errors.New("the state loop is stuck") })
	sup.pingWatchdog(t.Context(), time.Millisecond, func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() })
	if got := output(); got != "" {
		t.Errorf("an unhealthy node sent %q", got)
	}
	sup.pingWatchdog(t.Context(), time.Second, func(context.Context) error { return nil })
	if got := output(); got != "WATCHDOG=1\n" {
		t.Errorf("a healthy node sent %q", got)
	}
}

// While Start runs, the start timeout is extended before it expires.
func TestStartTimeoutIsExtended(t *testing.T) {
	sup, output := fakeSystemd(t)
	synctest.Test(t, func(*testing.T) {
		_, started := sup.superviseStart(t.Context())
		time.Sleep(25 * time.Second)
		started()
		time.Sleep(time.Minute)
	})
	if got, want := output(), "STATUS=starting EXTEND_TIMEOUT_USEC=30000000\n"+strings.Repeat("EXTEND_TIMEOUT_USEC=30000000\n", 2); got != want {
		t.Errorf("received\n%swant\n%s", got, want)
	}
}

// A start that waits for its network must not block the boot, nor be killed by the watchdog.
func TestWaitingStartIsReady(t *testing.T) {
	sup, output := fakeSystemd(t)
	t.Setenv("WATCHDOG_USEC", "15000000")
	synctest.Test(t, func(t *testing.T) {
		ctx, started := sup.superviseStart(t.Context())
		problem.ReportWait(ctx, problem.Problem{What: "it waits for wg0"})
		time.Sleep(12 * time.Second)
		started()
	})
	if got, want := output(), "READY=1 STATUS=it waits for wg0\nWATCHDOG=1\nWATCHDOG=1\n"; !strings.HasSuffix(got, want) {
		t.Errorf("received\n%swant at the end\n%s", got, want)
	}
}

// A newline in a status would start another message.
func TestNotifyOneLine(t *testing.T) {
	sup, output := fakeSystemd(t)
	sup.notify("STATUS=waiting\nREADY=1")
	if got := output(); got != "STATUS=waiting READY=1\n" {
		t.Errorf("received %q", got)
	}
}

// After exit code 78 the service stays down until an operator fixes it. After 1 it is restarted.
func TestStartErrorCode(t *testing.T) {
	rewritten := func(err error) error {
		return &problem.Error{Problem: problem.Problem{Code: "x", What: "it is wrong", Why: "so", Do: "fix it"}, Err: err}
	}
	for _, tt := range []struct {
		name string
		s    daemonConfig
		err  error
		code int
	}{
		{"a borrowed port", daemonConfig{}, rewritten(listen.ErrBorrowed), 1},
		{"a configuration", daemonConfig{}, rewritten(node.ErrConfig), 78},
		{"a data directory", daemonConfig{}, rewritten(node.ErrDataDir), 78},
		{"a port in use", daemonConfig{}, rewritten(syscall.EADDRINUSE), 78},
		{"a network that is not up", daemonConfig{}, rewritten(bootstrap.ErrAdvertise), 1},
		{"an own address that cannot be", daemonConfig{Config: node.Config{Advertise: "::"}}, rewritten(bootstrap.ErrAdvertise), 78},
		{"an address that is not up", daemonConfig{Config: node.Config{Listen: "10.0.0.1"}}, rewritten(syscall.EADDRNOTAVAIL), 1},
		{"a full disk", daemonConfig{}, rewritten(syscall.ENOSPC), 1},
		{"a machine without files", daemonConfig{}, rewritten(syscall.ENFILE), 1},
		{"a disk without room for a new member", daemonConfig{}, rewritten(embed.ErrNoSpace), 1},
		{"a process that is worn out", daemonConfig{}, rewritten(node.ErrRestartProcess), 1},
		{"anything else", daemonConfig{}, errors.New("no luck"), 1},
	} {
		if got := codeOf(tt.s.startError(tt.err)); got != tt.code {
			t.Errorf("%s: code %d, want %d", tt.name, got, tt.code)
		}
	}
}

// Only systemd recreates a lost RuntimeDirectory=, and only after the node exits.
func TestExitsWithoutSocketDir(t *testing.T) {
	gone := node.Status{Problems: []node.Problem{{Code: "voter-missing"}, {Code: "socket-gone", What: "nobody can reach it"}}}
	for _, tt := range []struct {
		dirs string
		now  node.Status
		ends bool
	}{
		{"/run/peer", gone, true},
		{"/run/other:/run/peer", gone, true},
		{"/run/peer", node.Status{}, false},
		{"/run/other", gone, false},
		{"", gone, false},
	} {
		t.Setenv("RUNTIME_DIRECTORY", tt.dirs)
		var s socketWatch
		var err error
		for range socketGoneChecks {
			if err != nil {
				t.Errorf("%q: it ends early", tt.dirs)
			}
			err = s.check("/run/peer/peer.sock", tt.now)
		}
		if (err != nil) != tt.ends || (err != nil && codeOf(err) != codeError) {
			t.Errorf("%q, %v: %v", tt.dirs, tt.now.Problems, err)
		}
	}
}

func TestJournal(t *testing.T) {
	var out bytes.Buffer
	j := &journalWriter{w: &out}
	log := slog.New(slog.NewTextHandler(j, &slog.HandlerOptions{Level: slog.LevelDebug, ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
		if a.Key == slog.TimeKey {
			return slog.Attr{}
		}
		return a
	}}))
	log.Debug("d")
	log.Info("i", "k", "two\nlines")
	log.Log(t.Context(), slog.LevelInfo+2, "notice")
	log.Warn("w")
	log.Error("e")
	fmt.Fprint(j, "peer: first\npeer: second\n")
	want := "<7>msg=d\n<6>msg=i k=\"two\\nlines\"\n<6>msg=notice\n<4>msg=w\n<3>msg=e\n<3>peer: first\n<3>peer: second\n"
	if out.String() != want {
		t.Errorf("got\n%swant\n%s", &out, want)
	}
}
