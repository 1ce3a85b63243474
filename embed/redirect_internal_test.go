package embed

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/listen"
)

// etcd's shutdown waits for its requests to an unreachable peer, so Stop cancels them.
func TestStopCancelsPeerRequests(t *testing.T) {
	t.Parallel()
	port, release, err := listen.ReservePorts(1)
	if err != nil {
		t.Fatal(err)
	}
	defer release()
	m, err := Start(t.Context(), Config{Name: "a", Dir: t.TempDir(), PeerURL: fmt.Sprint("http://127.0.0.1:", port), NoFsync: true, MinFreeBytes: -1})
	if err != nil {
		t.Fatal(err)
	}
	defer m.Stop(context.Background())
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		if r, err := (&http.Client{Transport: m.private.Requests}).Get("http://" + silent.Addr().String() + "/version"); err == nil {
			r.Body.Close()
		}
	}()
	c, err := silent.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if err := m.Stop(t.Context()); err != nil {
		t.Fatal(err)
	}
	select {
	case <-ended:
	case <-time.After(time.Minute):
		t.Error("the request is still pending after Stop")
	}
}
