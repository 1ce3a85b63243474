package appport

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/user"
	"runtime"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"
)

// Group members are admitted over HTTP and gRPC. Others get the reason for their rejection.
func TestGroup(t *testing.T) {
	u, err := user.Lookup("daemon")
	if err != nil || u.Uid == strconv.Itoa(os.Geteuid()) {
		t.Skip("needs another user, called daemon")
	}
	uid, _ := strconv.Atoi(u.Uid)
	gid, _ := strconv.Atoi(u.Gid)
	for _, c := range []struct {
		uid, gid int
		err      error
		refusal  string
	}{
		{uid: uid, gid: gid},
		{uid: 0, gid: 54321},
		{uid: os.Geteuid(), gid: 54321},
		{uid: uid, gid: 54321, refusal: "user daemon is not in the group staff"},
		{uid: 54321, gid: gid, refusal: "user 54321 is unknown"},
		{gid: gid, err: errNoOwner, refusal: "knows no process"},
	} {
		p := New(Config{App: "shop", Addr: netip.MustParseAddrPort("127.0.0.1:0"), Log: slog.New(slog.DiscardHandler),
			Group: &Group{Name: "staff", ID: c.gid, owner: func(_, _ netip.AddrPort) (int, error) { return c.uid, c.err }}})
		if err := p.Open(); err != nil {
			t.Fatal(err)
		}
		var served atomic.Int64
		calls := grpc.NewServer()
		healthpb.RegisterHealthServer(calls, health.NewServer())
		go calls.Serve(p.GRPC)
		go http.Serve(p.HTTP, http.HandlerFunc(func(http.ResponseWriter, *http.Request) { served.Add(1) }))
		at := p.listener.Addr().String()

		resp, err := http.Get("http://" + at + "/v3/kv/range")
		if err != nil {
			t.Fatal(err)
		}
		body, _ := io.ReadAll(resp.Body)
		resp.Body.Close()
		if in := c.refusal == ""; in != (served.Load() == 1) || in != (resp.StatusCode == http.StatusOK) || !strings.Contains(string(body), c.refusal) {
			t.Errorf("%+v by HTTP: %s %s", c, resp.Status, body)
		}
		conn, err := grpc.NewClient(at, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithNoProxy())
		if err != nil {
			t.Fatal(err)
		}
		_, err = healthpb.NewHealthClient(conn).Check(t.Context(), &healthpb.HealthCheckRequest{})
		if (c.refusal == "" && err != nil) || (c.refusal != "" && (status.Code(err) != codes.PermissionDenied || !strings.Contains(err.Error(), c.refusal))) {
			t.Errorf("%+v by gRPC: %v", c, err)
		}
		conn.Close()
		p.Close()
		calls.Stop()
	}
}

// The kernel reports the owner of an open connection. A closed one must not be attributed to root.
func TestOwner(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("only Linux tells")
	}
	for _, address := range []string{"127.0.0.1:0", "[::1]:0"} {
		l, err := net.Listen("tcp", address)
		if err != nil {
			t.Log(err) // no IPv6
			continue
		}
		defer l.Close()
		caller, err := net.Dial("tcp", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		c, err := l.Accept()
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		from, to := unmapped(c.RemoteAddr()), unmapped(c.LocalAddr())
		if uid, err := ownerOf(from, to); err != nil || uid != os.Geteuid() {
			t.Errorf("%s is of user %d, %v", from, uid, err)
		}
		caller.Close()
		c.SetReadDeadline(time.Now().Add(time.Minute))
		c.Read(make([]byte, 1))
		if uid, err := ownerOf(from, to); !errors.Is(err, errNoOwner) {
			t.Errorf("once it is closed, %s is of user %d, %v", from, uid, err)
		}
	}
}

// line returns a row of /proc/net/tcp. Its addresses read the same in both byte orders.
func line(local, remote, uid, inode int) string {
	return fmt.Sprintf("   0: 7F00007F:%04X 7F00007F:%04X 01 00000000:00000000 00:00000000 00000000 %5d        0 %d 1 0000000000000000\n",
		local, remote, uid, inode)
}

func TestFindOwner(t *testing.T) {
	from, to := netip.MustParseAddrPort("127.0.0.127:40000"), netip.MustParseAddrPort("127.0.0.127:2379")
	others := line(2379, 40000, 999, 1) + line(40000, 80, 0, 2)
	if uid, ok := findOwner(strings.NewReader(others+line(40000, 2379, 1000, 3)), from, to); !ok || uid != 1000 {
		t.Errorf("an open connection is of %d, %v", uid, ok)
	}
	if uid, ok := findOwner(strings.NewReader(others+line(40000, 2379, 0, 0)), from, to); ok {
		t.Errorf("a closed connection is of %d", uid)
	}
}

func FuzzFindOwner(f *testing.F) {
	f.Add(line(1, 2, 3, 4))
	f.Add("0: 7F:0001 : a b c d e f g")
	f.Fuzz(func(t *testing.T, table string) {
		from := netip.MustParseAddrPort("127.0.0.127:1")
		if _, ok := findOwner(strings.NewReader(table), from, from); ok && !strings.Contains(table, ":0001 ") {
			t.Errorf("found in %q", table)
		}
	})
}
