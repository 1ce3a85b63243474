package api_test

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node/internal/api"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

// allRoutes returns all routes but those of holds.
func allRoutes(client func() *recipes.Client) http.Handler {
	mux := http.NewServeMux()
	a := api.API{Name: "box1", Client: client, Streams: api.NewCapacity(10)}
	a.Route(mux)
	a.RouteWrites(mux)
	a.RouteKeys(mux)
	a.RouteOperations(mux)
	return api.Normalize(mux)
}

type exchange struct {
	request, body, header string
	want                  int
	has, lacks            string // in the response
}

func checkExchanges(t *testing.T, h http.Handler, all ...exchange) {
	t.Helper()
	for _, c := range all {
		method, path, _ := strings.Cut(c.request, " ")
		var headers []string
		if c.header != "" {
			headers = []string{c.header}
		}
		w := send(h, method, path, c.body, headers...)
		if got := w.Body.String(); w.Code != c.want || !strings.Contains(got, c.has) || (c.lacks != "" && strings.Contains(got, c.lacks)) {
			t.Errorf("%.100s %s: %d %.500s", c.request, c.header, w.Code, got)
		}
	}
}

func TestParametersAreNeverIgnored(t *testing.T) {
	t.Parallel()
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		for _, in := range []recipes.Instance{{Addr: "10.0.0.1:80", Zone: "a"}, {Addr: "10.0.0.2:80", Zone: "b", NotServing: true}} {
			in.Service = "web"
			if _, err := v.Recipes().Register(t.Context(), in); err != nil {
				t.Fatal(err)
			}
		}
		checkExchanges(t, allRoutes(v.Recipes), []exchange{
			{"PUT /v1/settings/s?_=17&token=x&pretty&a=%zz", `1`, ``, 200, `"version": 1`, ``},
			{"PUT /v1/settings/s?cas=0", `2`, ``, 400, `If-None-Match`, ``},
			{"PUT /v1/settings/s?PREV_exist=false", `2`, ``, 400, `If-Match`, ``},
			{"PUT /v1/settings/s?%74tl=2s", `2`, ``, 400, `only a key can expire`, ``},
			{"PUT /v1/settings/s?x=1;cas=0", `2`, ``, 400, `string is invalid`, ``},
			{"PUT /v1/settings/s?delay=1h", `2`, ``, 400, `?delay is not supported`, ``},
			{"DELETE /v1/settings/s?cas=77", ``, ``, 400, ``, ``},
			{"GET /v1/settings/s?consistent", ``, ``, 200, `"version": 1`, `stale`},
			{"GET /v1/settings/s?index=3&wait=1m", ``, ``, 400, `text/event-stream`, ``},
			{"HEAD /v1/locks?dc=eu", ``, ``, 400, ``, ``},
			{"GET /v1/locks/x?stale", ``, ``, 400, `only GET /v1/settings`, ``},
			{"DELETE /v1/keys/a/b?recurse", ``, ``, 400, `send the request to /v1/keys`, ``},
			{"GET /v1/keys/a/b?recurse", ``, ``, 400, `?prefix=PREFIX`, ``},
			{"POST /v1/queues/q/items", `1`, `If-None-Match: *`, 400, `without the condition`, ``},
			{"GET /v1/services/web?passing", ``, ``, 200, `10.0.0.1`, `10.0.0.2`},
			{"GET /v1/services/web?passing=0", ``, ``, 200, `10.0.0.2`, ``},
			{"GET /v1/services/web?passing=", ``, ``, 400, `true or false`, ``},
			{"GET /v1/services/web?serving=false", ``, ``, 200, `10.0.0.2`, `10.0.0.1`},
			{"GET /v1/services/web?zone=b&as=prometheus", ``, ``, 200, `10.0.0.2`, `10.0.0.1`},
			{"GET /v1/services/web?zone=c", ``, ``, 200, `"instances": []`, ``},
			{"GET /v1/services/web?tag=v2", ``, ``, 400, `this route takes as, passing, serving, zone`, ``},
		}...)
	})
}

func TestKeyKeepsOneLease(t *testing.T) {
	t.Parallel()
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		h, ctx := allRoutes(v.Recipes), t.Context()
		session, err := v.Server().Grant(ctx, 3600)
		if err != nil {
			t.Fatal(err)
		}
		leases := func(want int, after ...exchange) {
			t.Helper()
			checkExchanges(t, h, after...)
			if all, err := v.Server().Leases(ctx); err != nil || len(all.Leases) != want {
				t.Errorf("after %s: %v, %v; want %d leases", after[0].request, all, err, want)
			}
		}
		v.Server().Put(ctx, "k", "theirs", clientv3.WithLease(session.ID))
		beat := exchange{request: "PUT /v1/keys/k?ttl=24h", body: "alive", want: 200}
		leases(2, beat, beat, beat, exchange{"PUT /v1/keys/k?ttl=1h", ``, `If-None-Match: *`, 412, ``, ``}, exchange{request: "GET /v1/keys/k", want: 200})
		leases(1, exchange{request: "PUT /v1/keys/k", want: 200}, exchange{request: "GET /v1/keys/k", want: 200})
		leases(1, beat, exchange{request: "DELETE /v1/keys/k", want: 204})
		if left, err := v.Server().TimeToLive(ctx, session.ID); err != nil || left.TTL <= 0 {
			t.Errorf("the lease of another program has ended: %v, %v", left, err)
		}
	})
}

func TestEachKindCanBeRemoved(t *testing.T) {
	t.Parallel()
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		h, ctx := allRoutes(v.Recipes), t.Context()
		s := v.Recipes().Semaphore("pool", 1)
		if err := s.SetLimit(ctx, 3); err != nil {
			t.Fatal(err)
		}
		held, err := s.Acquire(ctx, 2)
		if err != nil {
			t.Fatal(err)
		}
		put := exchange{request: "PUT /v1/settings/s", body: "1", want: 200}
		checkExchanges(t, h, put, put, exchange{"PUT /v1/settings/s%2Ft", `1`, ``, 200, ``, ``},
			exchange{"DELETE /v1/semaphores/pool", ``, ``, 409, `is in use`, ``})
		held.Release(ctx)
		v.NoSpace(time.Minute)
		checkExchanges(t, h, []exchange{
			{"PUT /v1/settings/s", `2`, ``, 507, `"full": "d`, ``},
			{"DELETE /v1/semaphores/pool", ``, ``, 204, ``, ``},
			{"GET /v1/semaphores", ``, ``, 200, `[]`, `pool`},
			{"DELETE /v1/settings/s/versions", ``, `If-Match: "1"`, 412, ``, ``},
			{"DELETE /v1/settings/s/versions", ``, `If-Match: "2"`, 204, ``, ``},
			{"DELETE /v1/settings/s/versions", ``, ``, 404, ``, ``},
			{"GET /v1/settings", ``, ``, 200, `"s/t"`, `"s"`},
		}...)
		if left, err := v.Server().Get(ctx, "/quorate/v1/was/", clientv3.WithPrefix()); err != nil || left.Count != 0 {
			t.Errorf("former versions are left: %v, %v", left, err)
		}
	})
}

func TestStaleStateIsMarked(t *testing.T) {
	t.Parallel()
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		h, holds := allRoutes(v.Recipes), serve(t, v.Recipes, 10)
		defer holds.stop()
		ctx, cancel := context.WithCancel(t.Context())
		streams := map[string]*reader{}
		var ends []<-chan struct{}
		open := func(paths ...string) {
			for _, path := range paths {
				r, done := follow(ctx, h, path)
				streams[path], ends = r, append(ends, done)
			}
		}
		defer func() {
			cancel()
			for _, done := range ends {
				<-done
			}
		}()
		marked := func(want bool) {
			t.Helper()
			for path, r := range streams {
				if all := r.events(); len(all) == 0 ||
					strings.Count(all[len(all)-1], `"stale":true`) != map[bool]int{true: 1}[want] || !json.Valid([]byte(all[len(all)-1])) {
					t.Errorf("%s, stale %v: %q", path, want, all)
				}
			}
		}
		checkExchanges(t, h, exchange{request: "PUT /v1/settings/s", body: "4711", want: 200})
		conn := holds.dial()
		defer conn.Close()
		go fmt.Fprint(conn, "POST /v1/services/web HTTP/1.0\r\nContent-Length: 12\r\n\r\n"+`{"addr":"-"}`)
		lines := &reader{}
		go io.Copy(lines, conn)
		lastLine := func() (e responseLine) {
			lines.mu.Lock()
			defer lines.mu.Unlock()
			all := strings.Fields(lines.text.String())
			json.Unmarshal([]byte(all[len(all)-1]), &e)
			return e
		}
		open("/v1/locks/x", "/v1/settings", "/v1/services/web", "/v1/keys/k")
		v.Elapse(5 * time.Second)
		marked(false)

		v.LoseLeader(time.Minute)
		open("/v1/settings/s", "/v1/settings?stale=true")
		v.Elapse(15 * time.Second)
		marked(true)
		if code, body := holds.request("GET", "/v1/holds/"+lastLine().Hold); lastLine().Event != "waiting" || code != 503 {
			t.Errorf("the registration says %+v, and %d %s", lastLine(), code, body)
		}
		checkExchanges(t, h, []exchange{
			{"GET /v1/settings/s", ``, ``, 503, `?stale=true`, `4711`},
			{"GET /v1/settings/s?stale=true", ``, ``, 200, `"value": 4711`, ``},
			{"GET /v1/settings?stale", ``, ``, 200, `"stale": true`, ``},
		}...)

		v.Elapse(time.Minute)
		marked(false)
		checkExchanges(t, h, exchange{"GET /v1/settings/s?stale=true", ``, ``, 200, `4711`, `stale`})
		if lastLine().Event != "held" {
			t.Errorf("the registration says %+v", lastLine())
		}
	})
}

// refusingKV refuses all writes with one error.
type refusingKV struct {
	clientv3.KV
	err error
}

type refusingTxn struct {
	clientv3.Txn
	err    error
	writes bool
}

func (r refusingKV) Txn(ctx context.Context) clientv3.Txn {
	return &refusingTxn{Txn: r.KV.Txn(ctx), err: r.err}
}
func (r *refusingTxn) If(cs ...clientv3.Cmp) clientv3.Txn   { r.Txn.If(cs...); return r }
func (r *refusingTxn) Else(ops ...clientv3.Op) clientv3.Txn { r.Txn.Else(ops...); return r }
func (r *refusingTxn) Then(ops ...clientv3.Op) clientv3.Txn {
	for _, op := range ops {
		r.writes = r.writes || op.IsPut() || op.IsTxn()
	}
	r.Txn.Then(ops...)
	return r
}
func (r *refusingTxn) Commit() (*clientv3.TxnResponse, error) {
	if r.writes {
		return nil, r.err
	}
	return r.Txn.Commit()
}

func TestRejectionsAreDistinguishable(t *testing.T) {
	t.Parallel()
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		for _, c := range []struct {
			err  error
			want int
			has  string
		}{
			{recipes.ErrBusy, 503, `"code": "busy"`},
			{recipes.ErrDiskFull, 507, `"full": "disk"`},
			{recipes.ErrDatabaseFull, 507, `"full": "database"`},
			{recipes.ErrQuotaFull, 507, `"full": "quota"`},
		} {
			etcd := clientv3.NewCtxClient(t.Context())
			etcd.KV = refusingKV{v.Etcd().KV, c.err}
			etcd.Lease, etcd.Watcher = v.Etcd().Lease, v.Etcd().Watcher
			client, err := recipes.New(etcd)
			if err != nil {
				t.Fatal(err)
			}
			h := allRoutes(func() *recipes.Client { return client })
			for _, request := range []string{"PUT /v1/keys/k", "PUT /v1/settings/s", "POST /v1/queues/q/items", "POST /v1/topics/t/messages"} {
				if c.err == recipes.ErrDatabaseFull && strings.Contains(request, "topics") {
					continue // a topic waits for free space in the database
				}
				method, path, _ := strings.Cut(request, " ")
				var condition []string
				if method == "PUT" {
					condition = []string{"If-None-Match: *"}
				}
				w := send(h, method, path, "1", condition...)
				if got := w.Body.String(); w.Code != c.want || !strings.Contains(got, c.has) ||
					strings.Contains(got, "majority") || (w.Header().Get("Retry-After") != "") != (c.want == 503) {
					t.Errorf("%s with %q: %d %v %s", request, c.err, w.Code, w.Header(), got)
				}
			}
			client.Close(t.Context())
		}
	})
}

func TestStreamClientsReconnect(t *testing.T) {
	t.Parallel()
	starting := allRoutes(func() *recipes.Client { return nil })
	const accept = "Accept: text/event-stream"
	if w := send(starting, "GET", "/v1/locks", "", accept); w.Code != 503 {
		t.Errorf("curl gets %d", w.Code)
	}
	if w := send(starting, "GET", "/v1/locks", "", accept, "Cache-Control: no-cache"); w.Code != 200 || w.Header().Get("Content-Type") != "text/event-stream" ||
		!strings.HasPrefix(w.Body.String(), `: {"code":"starting"`) || !strings.HasSuffix(w.Body.String(), "}\nretry: 1000\n\n") {
		t.Errorf("an EventSource gets %d %s", w.Code, w.Body)
	}
	w := httptest.NewRecorder()
	if _, err := api.NewStream(struct{ http.ResponseWriter }{w}, httptest.NewRequest("GET", "/", nil)); err == nil ||
		w.Code != 501 || !strings.Contains(w.Body.String(), "Unwrap") {
		t.Errorf("behind a middleware without Flush: %v, %d %s", err, w.Code, w.Body)
	}
}

// A caller that half-closes still gets its response. On a Unix socket, a full close cancels the request.
func TestHalfClose(t *testing.T) {
	t.Parallel()
	dir := testenv.ShortDir(t)
	for network, addr := range map[string]string{"unix": dir + "/s", "tcp": "127.0.0.1:0"} {
		l, err := net.Listen(network, addr)
		if err != nil {
			t.Fatal(err)
		}
		ended := make(chan struct{})
		inner := api.Normalize(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/wait" {
				<-r.Context().Done()
				close(ended)
			}
			time.Sleep(50 * time.Millisecond) // a cancellation would arrive meanwhile
			fmt.Fprint(w, r.Context().Err())
		}))
		server := &http.Server{Handler: inner, ConnContext: func(ctx context.Context, c net.Conn) context.Context {
			if u, ok := c.(*net.UnixConn); ok {
				return api.WithSocket(ctx, u)
			}
			return ctx
		}}
		go server.Serve(l)
		defer server.Close()
		pipe := func(path string) net.Conn {
			c, err := net.Dial(network, l.Addr().String())
			if err != nil {
				t.Fatal(err)
			}
			fmt.Fprintf(c, "GET %s HTTP/1.0\r\n\r\n", path)
			c.(interface{ CloseWrite() error }).CloseWrite()
			return c
		}
		c := pipe("/")
		defer c.Close()
		r, err := http.ReadResponse(bufio.NewReader(c), nil)
		if err != nil {
			t.Fatal(err)
		}
		if body, _ := io.ReadAll(r.Body); string(body) != "<nil>" {
			t.Errorf("%s: the request's context says %s", network, body)
		}
		if network == "unix" {
			pipe("/wait").Close()
			<-ended
		}
	}
}
