package rpc_test

import (
	"context"
	"errors"
	"io"
	"net"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/quorate/quorate/bootstrap/rpc"
	"github.com/quorate/quorate/internal/testenv"
)

// tunnel passes a connection on to the address to, unless drops is true for its first message.
func tunnel(t *testing.T, to netip.AddrPort, drops func(first []byte) bool) netip.AddrPort {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var wg sync.WaitGroup
	t.Cleanup(func() { l.Close(); wg.Wait() })
	wg.Go(func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			wg.Go(func() {
				defer c.Close()
				first := make([]byte, 4096)
				n, _ := c.Read(first)
				if drops(first[:n]) {
					io.Copy(io.Discard, c)
				} else if there, err := net.Dial("tcp", to.String()); err == nil {
					defer there.Close()
					there.Write(first[:n])
					io.Copy(c, there)
				}
			})
		}
	})
	return l.Addr().(*net.TCPAddr).AddrPort()
}

// A handshake hangs both behind a tunnel that drops large packets and with a frozen or starved peer. Only the former is
// reported as an MTU problem.
func TestLargePackets(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	id := acme(t)
	s := serve(t, "acme", id.server, newPeerStatus(), nil)
	narrow := tunnel(t, s.addr, func(first []byte) bool { return len(first) > 100 })
	frozen := tunnel(t, s.addr, func([]byte) bool { return true })
	starved := tunnel(t, s.addr, func(first []byte) bool { return !strings.HasPrefix(string(first), "GET") }) // only handshakes cost time
	cl := newClient(t, "acme", id.client, nil)
	named := func(at netip.AddrPort, within time.Duration) bool {
		ctx, cancel := context.WithTimeout(t.Context(), within)
		defer cancel()
		_, err := cl.Probe(ctx, at, caller)
		if !errors.Is(err, rpc.ErrUnreachable) {
			t.Errorf("got %v", err)
			return true
		}
		return strings.Contains(err.Error(), "small packets")
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	for name, at := range map[string]netip.AddrPort{"frozen": frozen, "starved": starved} {
		wg.Go(func() {
			if named(at, time.Minute) {
				t.Errorf("a %s process is reported as an MTU problem", name)
			}
		})
	}
	for try := 0; !named(narrow, time.Second); try++ { // like the driver, it gives up before the handshake does
		if try == 60 {
			t.Fatal("the MTU problem is not reported")
		}
	}
}
