package node

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/quorate/quorate/node/internal/api"
)

type failsOnce struct {
	net.Listener
	failed bool
}

func (l *failsOnce) Accept() (net.Conn, error) {
	if !l.failed {
		l.failed = true
		return nil, &net.OpError{Op: "accept", Err: os.NewSyscallError("accept4", syscall.ENOMEM)}
	}
	return l.Listener.Accept()
}

// The control socket keeps serving after Accept has failed.
func TestControlAfterFailedAccept(t *testing.T) {
	path := filepath.Join(t.TempDir(), "s")
	l, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	c := api.NewServer(slog.New(slog.DiscardHandler), time.Minute)
	c.Serve(c.LimitListener(&failsOnce{Listener: l}, "a test"), unstarted(t, Config{}).routes())
	defer c.Stop()
	client := &http.Client{Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext:       func(context.Context, string, string) (net.Conn, error) { return net.Dial("unix", path) },
	}}
	r, err := client.Get("http://node/livez")
	if err != nil {
		t.Fatal(err)
	}
	r.Body.Close()
}

// A permission error advises socket_group, not starting another node.
func TestSocketOfAnotherUser(t *testing.T) {
	err := Remote{Socket: "/run/peer/peer.sock"}.dialError(&net.OpError{Op: "dial", Err: os.NewSyscallError("connect", syscall.EACCES)})
	if p, ok := errors.AsType[*Error](err); !errors.Is(err, ErrSocket) || !ok || !strings.Contains(p.Do, "socket_group") || strings.Contains(p.Do, "start") {
		t.Errorf("err = %v", err)
	}
}

// unstarted returns a node that has its parts, and no directory.
func unstarted(t *testing.T, cfg Config) control {
	n := newNode(t.Context(), cfg)
	t.Cleanup(func() { n.core.Router.Close() })
	return control{n}
}
