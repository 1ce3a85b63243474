package tenant_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/quorate/quorate/embed/tenant"
	"github.com/quorate/quorate/internal/listen"
	"github.com/quorate/quorate/node"
)

// With a password, every endpoint of the port needs a token, except the probes and the member list.
func TestPassword(t *testing.T) {
	t.Parallel()
	port, release, err := listen.ReservePorts(2)
	check(err)
	defer release()
	file := filepath.Join(t.TempDir(), "password")
	check(os.WriteFile(file, []byte("\ufeffa pass word\r\n"), 0o600))
	ctx, n := testContext(t), start(t, node.App{Name: "shop", Port: port, PasswordFile: file}, node.App{Name: "other", Port: port + 1, PasswordFile: file})
	conn, socket := dial(t, fmt.Sprint("127.0.0.1:", port)), connect(t, n, "shop")
	login := func(conn *grpc.ClientConn, password string) (string, error) {
		resp, err := pb.NewAuthClient(conn).Authenticate(ctx, &pb.AuthenticateRequest{Name: "any", Password: password})
		return resp.GetToken(), err
	}
	if _, err := login(conn, "a pass"); !errors.Is(err, rpctypes.ErrGRPCAuthFailed) {
		t.Errorf("a wrong password: %v", err)
	}
	must(pb.NewKVClient(socket).Put(ctx, &pb.PutRequest{Key: []byte("k")}))
	must(pb.NewClusterClient(conn).MemberList(ctx, &pb.MemberListRequest{}))
	web := func(path, token, body string) string {
		r := must(http.NewRequestWithContext(ctx, map[bool]string{true: "GET", false: "POST"}[body == ""],
			fmt.Sprint("http://127.0.0.1:", port, path), strings.NewReader(body)))
		r.Header.Set("Authorization", token)
		resp := must((&http.Transport{DisableKeepAlives: true}).RoundTrip(r))
		defer resp.Body.Close()
		return fmt.Sprint(resp.StatusCode, " ", string(must(io.ReadAll(resp.Body))))
	}
	for token, want := range map[string]error{
		must(login(conn, "a pass word")): nil,
		"":                               rpctypes.ErrGRPCUserEmpty,
		must(login(socket, "any")):       rpctypes.ErrGRPCInvalidAuthToken,
		must(login(dial(t, fmt.Sprint("127.0.0.1:", port+1)), "a pass word")): rpctypes.ErrGRPCInvalidAuthToken,
	} {
		ctx := metadata.AppendToOutgoingContext(ctx, "token", token)
		_, call := pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: []byte("k")})
		_, stream := streamed(ctx, pb.NewKVClient(conn), &pb.RangeRequest{Key: []byte("k")})
		if !errors.Is(call, want) || !errors.Is(stream, want) {
			t.Errorf("with the token %q: a call %v, a stream %v", token, call, stream)
		}
		for path, body := range map[string]string{"/v1/locks": "", "/v1/status": "", "/v3/kv/range": `{"key":"aw=="}`, "/v3beta/kv/range": `{"key":"aw=="}`} {
			if got := web(path, token, body); strings.HasPrefix(got, "200") != (want == nil) ||
				(want != nil && body != "" && !strings.Contains(got, rpctypes.ErrorDesc(want))) {
				t.Errorf("%s with the token %q: %s", path, token, got)
			}
		}
	}
	for path, body := range map[string]string{"/version": "", "/health": "", "/readyz": "", "/metrics": "", "/v3/cluster/member/list": "{}"} {
		if got := web(path, "", body); !strings.HasPrefix(got, "200") {
			t.Errorf("%s: %s", path, got)
		}
	}
	if got := web("/v3/auth/authenticate", "", `{"password":"wrong"}`); !strings.Contains(got, "authentication failed") {
		t.Errorf("a wrong password by JSON: %s", got)
	}
	token := regexp.MustCompile(`[0-9a-f]{64}`).FindString(web("/v3/auth/authenticate", "", `{"password":"a pass word"}`))
	if got := web("/v1/locks", "Bearer "+token, ""); !strings.HasPrefix(got, "200") {
		t.Errorf("with a token from JSON: %s", got)
	}
}

// renewalRecorder forwards calls to a store and reports each lease that is renewed.
type renewalRecorder struct {
	grpc.ClientConnInterface
	grpc.ClientStream
	renewed chan int64
}

func (r renewalRecorder) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, o ...grpc.CallOption) (_ grpc.ClientStream, err error) {
	r.ClientStream, err = r.ClientConnInterface.NewStream(ctx, desc, method, o...)
	return r, err
}

func (r renewalRecorder) SendMsg(m any) error {
	select {
	case r.renewed <- m.(*pb.LeaseKeepAliveRequest).ID:
	default:
	}
	return r.ClientStream.SendMsg(m)
}

// While the gate is closed, calls block and the leader renews the leases. A quorum opens it permanently.
func TestGate(t *testing.T) {
	t.Parallel()
	ctx, n := testContext(t), start(t, node.App{Name: "shop"})
	lease := must(pb.NewLeaseClient(connect(t, n, "shop")).LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 3600})).ID
	must(n.Etcd().Put(ctx, tenant.GateKey, ""))
	store := renewalRecorder{ClientConnInterface: n.Etcd().ActiveConnection(), renewed: make(chan int64, 1)}
	gate := tenant.NewGate(store)
	ns := must(tenant.New(tenant.Config{Name: "shop", Quota: 1 << 20, Store: n.Etcd().ActiveConnection(), Gate: gate}))
	defer ns.Close()
	gathered, gather := context.WithCancel(ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer gather()
	running.Go(func() { gate.Run(ctx, func() (bool, bool) { return gathered.Err() != nil, true }) })
	short, cancel := context.WithTimeout(ctx, 300*time.Millisecond)
	defer cancel()
	if _, err := ns.Client().Put(short, "k", "v"); err == nil {
		t.Error("a call has passed")
	}
	select {
	case id := <-store.renewed:
		if shut, _ := gate.Shut(); id != lease || !shut {
			t.Errorf("lease %x was renewed; shut: %v", id, shut)
		}
	case <-time.After(30 * time.Second):
		t.Error("no lease is renewed")
	}
	gather()
	running.Wait()
	must(ns.Client().Put(ctx, "k", "v"))
	if must(n.Etcd().Get(ctx, tenant.GateKey)).Count != 0 {
		t.Error("the key is still there")
	}
}
