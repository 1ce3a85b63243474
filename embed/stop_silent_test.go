package embed_test

import (
	"io"
	"log/slog"
	"net"
	"path/filepath"
	"testing"
	"time"

	"github.com/quorate/quorate/embed/router"
	"github.com/quorate/quorate/embed/tenant"
	"github.com/quorate/quorate/internal/testenv"
)

func listenUnix(t *testing.T) net.Listener {
	t.Helper()
	l, err := net.Listen("unix", filepath.Join(testenv.ShortDir(t), "s"))
	if err != nil {
		t.Fatal(err)
	}
	return l
}

func connectUnix(t *testing.T, path string) net.Conn {
	t.Helper()
	c, err := net.Dial("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

// checkStopDuringHandshake leaves c in the middle of gRPC's handshake, like a paused or partitioned client, and checks
// that stop returns. gRPC itself would wait two minutes for c.
func checkStopDuringHandshake(t *testing.T, c net.Conn, stop func()) {
	t.Helper()
	defer c.Close()
	c.SetDeadline(time.Now().Add(time.Minute))
	io.WriteString(c, "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
	if _, err := c.Read(make([]byte, 1)); err != nil {
		t.Errorf("the server does not begin its handshake: %v", err)
	}
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		stop()
	}()
	select {
	case <-stopped:
	case <-time.After(30 * time.Second):
		t.Error("stop waits for an unresponsive client")
	}
}

func TestStopWithSilentRemoteClient(t *testing.T) {
	t.Parallel()
	m := startReady(t, fastConfig(t))
	c, err := remoteSocketOf(t, m)(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	checkStopDuringHandshake(t, c, func() { m.Stop(t.Context()) })
}

func TestStopWithSilentSocket(t *testing.T) {
	t.Parallel()
	cfg := fastConfig(t)
	cfg.Socket = filepath.Join(testenv.ShortDir(t), "s")
	m := startReady(t, cfg)
	connectUnix(t, cfg.Socket) // this client sends nothing at all
	checkStopDuringHandshake(t, connectUnix(t, cfg.Socket), func() { m.Stop(t.Context()) })
}

func TestStopWithSilentRelay(t *testing.T) {
	t.Parallel()
	rt, l := router.New(), listenUnix(t)
	defer rt.Close()
	checkStopDuringHandshake(t, connectUnix(t, l.Addr().String()), rt.Serve(l))
}

func TestStopWithSilentApplication(t *testing.T) {
	t.Parallel()
	m, l := startReady(t, fastConfig(t)), listenUnix(t)
	ns, err := tenant.New(tenant.Config{Name: "shop", Quota: 1 << 20, Store: m.Client().ActiveConnection(), Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	ns.Serve(l)
	checkStopDuringHandshake(t, connectUnix(t, l.Addr().String()), ns.Close)
}
