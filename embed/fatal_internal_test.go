package embed

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"go.etcd.io/etcd/server/v3/storage/wal/walpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"github.com/quorate/quorate/embed/internal/etcdlog"
	"github.com/quorate/quorate/internal/problem"
)

// A Fatal or Panic entry parks its goroutine. Not even deferred calls run, since an unlock would expose half-done work.
func TestFatalHookParks(t *testing.T) {
	for _, name := range []string{"fatal", "panic"} {
		t.Run(name, func(t *testing.T) {
			w := newFatalHook()
			held, release := make(chan struct{}), make(chan struct{})
			w.park = func() { close(held); <-release; runtime.Goexit() } // the test itself must not leak
			defer close(release)
			lg := etcdlog.New(slog.New(slog.DiscardHandler), w)
			ran := make(chan string, 2)
			go func() {
				defer func() { ran <- "deferred call" }()
				if name == "fatal" {
					lg.Fatal("f", zap.Error(syscall.ENOSPC))
				} else {
					lg.Panic("f", zap.Error(syscall.ENOSPC))
				}
				ran <- "next statement"
			}()
			<-held
			<-w.fired
			if !errors.Is(w.err, ErrNoSpace) || !errors.Is(w.err, syscall.ENOSPC) {
				t.Errorf("got %v, want ErrNoSpace wrapping ENOSPC", w.err)
			}
			select {
			case what := <-ran:
				t.Errorf("%s ran", what)
			default:
			}
		})
	}
}

// A Go panic that etcd recovered and logged is raised again: the deferred calls have run, so the member must not live.
func TestFatalHookRepanics(t *testing.T) {
	w := newFatalHook()
	reported := make(chan error, 1)
	w.onCrash = func(err error) { reported <- err }
	lg := etcdlog.New(slog.New(slog.DiscardHandler), w)
	func() {
		defer func() {
			if recover() == nil {
				t.Error("the panic was swallowed")
			}
		}()
		func() { // as etcd's scheduler does
			defer func() {
				if p := recover(); p != nil {
					lg.Panic("execute job failed", zap.Any("panic", p))
				}
			}()
			panic("page 4: broken")
		}()
	}()
	if err := <-reported; err != w.err || !strings.Contains(err.Error(), "page 4: broken") {
		t.Errorf("onCrash received %v", err)
	}
}

func TestClassify(t *testing.T) {
	eof := io.ErrUnexpectedEOF
	for _, tt := range []struct {
		msg   string
		cause error
		want  error
	}{
		{"failed to save Raft hard state and entries", &wrapped{syscall.ENOSPC}, ErrNoSpace},
		{"failed to save Raft hard state and entries", &wrapped{syscall.EIO}, ErrFatal},
		{"failed to read WAL, cannot be repaired", eof, ErrDamaged},
		{"failed to create WAL", &wrapped{syscall.EMFILE}, ErrFatal},
		{"failed to open database", eof, ErrDamaged},
		{"failed to open WAL", &wrapped{syscall.ENOMEM}, ErrFatal},
		{"tocommit(7) is out of range [lastIndex(3)]. Was the raft log corrupted, truncated, or lost?", nil, ErrDamaged},
		{"invalid downgrade; server version is lower than determined cluster version", nil, ErrVersion},
		{"failed to purge wal file", nil, ErrFatal},
	} {
		err := classifyFatal(tt.msg, tt.cause, t.TempDir())
		if !errors.Is(err, tt.want) || (tt.cause != nil && !errors.Is(err, tt.cause)) {
			t.Errorf("%s: %v, want %v", tt.msg, err, tt.want)
		}
		if p, ok := errors.AsType[*problem.Error](err); !ok || p.What == "" || p.Do == "" || !strings.Contains(p.Why, tt.msg) {
			t.Errorf("%s: %#v", tt.msg, p)
		}
	}
}

// A panic during the start means corruption only if there was data, and no resource was exhausted.
func TestPanicOfAStart(t *testing.T) {
	for _, tt := range []struct {
		fresh   bool
		panic   any
		damaged bool
	}{
		{true, "page 7 already freed", false},
		{false, "page 7 already freed", true},
		{false, errors.New("index out of range"), true},
		{false, &wrapped{syscall.ENOMEM}, false},
		{false, &wrapped{syscall.EMFILE}, false},
		{false, &wrapped{syscall.ENOSPC}, false},
	} {
		m := &Member{fresh: tt.fresh, fatal: newFatalHook()}
		err := m.startPanicError(tt.panic)
		if errors.Is(err, ErrDamaged) != tt.damaged || !strings.Contains(err.Error(), "etcd panicked during the start") {
			t.Errorf("%+v: %v", tt, err)
		}
	}
}

type wrapped struct{ error }

func (w *wrapped) Error() string { return fmt.Sprintf("write: %v", w.error) }
func (w *wrapped) Unwrap() error { return w.error }

func TestClassifyStart(t *testing.T) {
	listen := func(errno syscall.Errno) error {
		return fmt.Errorf("start: %w", &net.OpError{Op: "listen", Net: "tcp", Err: os.NewSyscallError("bind", errno)})
	}
	for _, tt := range []struct {
		err  error
		want error
		do   string
	}{
		{listen(syscall.EADDRINUSE), ErrPortInUse, "ss -lptn"},
		{listen(syscall.EADDRNOTAVAIL), ErrConfig, "ip addr"},
		{listen(syscall.EACCES), ErrConfig, "1023"},
		{&wrapped{syscall.EACCES}, ErrDir, fmt.Sprintf("chown -R %d /d ", os.Geteuid())}, // not $(id -un), since root runs the command
		{&wrapped{syscall.EROFS}, ErrDir, "ReadWritePaths="},
		{&wrapped{syscall.ENOSPC}, ErrNoSpace, "free space"},
		{listen(syscall.EMFILE), ErrConfig, "LimitNOFILE="},
		{fmt.Errorf("wal: %w", syscall.EMFILE), ErrConfig, "LimitNOFILE="},
		{errors.New(`version "3.8.0" is not supported`), ErrVersion, "install"},
		{errors.New("database file (/x) of the backend is missing"), ErrDamaged, "snapshot"},
		{errors.New("something else"), ErrConfig, "correct the configuration"},
	} {
		err := classifyStart(tt.err, Config{Dir: "/d", PeerURL: "http://h:1"})
		if p, ok := errors.AsType[*problem.Error](err); !errors.Is(err, tt.want) || !errors.Is(err, tt.err) || !ok || !strings.Contains(p.Do, tt.do) {
			t.Errorf("%v: %v; %#v", tt.err, err, p)
		}
	}
}

// An intact disk must not be reported as corrupt because the process lacks a resource.
func TestResourceExhaustionIsNotCorruption(t *testing.T) {
	for _, cause := range []error{syscall.ENOMEM, syscall.EMFILE, syscall.ENFILE} {
		cause := fmt.Errorf("open the database file: %w", cause)
		m := newMember(Config{Dir: t.TempDir()}.withDefaults())
		m.fresh = false
		for what, err := range map[string]error{
			"a start":        classifyStart(cause, Config{Dir: "/d"}),
			"a panic":        m.startPanicError(cause),
			"etcd's own end": classifyFatal("failed to open database", cause, "/d"),
		} {
			if p, ok := errors.AsType[*problem.Error](err); errors.Is(err, ErrDamaged) || !ok || !strings.Contains(p.Do, "raise ") {
				t.Errorf("%s, %v: %v", what, cause, err)
			}
		}
	}
}

func TestUndecodableWALIsCorrupt(t *testing.T) {
	cause := proto.Unmarshal([]byte{0}, new(walpb.Record))
	if err := classifyStart(cause, Config{}); !errors.Is(err, ErrDamaged) {
		t.Errorf("got %v, want ErrDamaged", err)
	}
}

func TestFailedDiskIsNamed(t *testing.T) {
	err := classifyFatal("failed to save Raft hard state and entries", &wrapped{syscall.EIO}, t.TempDir())
	if p, ok := errors.AsType[*problem.Error](err); !ok || !strings.Contains(p.Do, "check the disk") {
		t.Errorf("the advice does not name the disk: %v", err)
	}
}
