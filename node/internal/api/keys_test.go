package api_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/node/internal/api"
	"github.com/quorate/quorate/node/nodetest"
)

func TestKeys(t *testing.T) {
	t.Parallel()
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		mux := http.NewServeMux()
		a := api.API{Client: v.Recipes, Streams: api.NewCapacity(1)}
		a.Route(mux)
		a.RouteKeys(mux)
		h := api.Normalize(mux)
		const lamp = "/v1/keys/room/lamp"
		stream, streamed := follow(t.Context(), h, lamp)
		v.Elapse(time.Second)
		for i, c := range []struct {
			method, path, body, header string
			want                       int
			has                        string // in the response
		}{
			{"GET", lamp, ``, ``, 404, `no such key`},
			{"PUT", lamp, `on`, `If-Match: "3"`, 412, `"code": "changed"`},
			{"PUT", lamp, "on\n", `If-None-Match: *`, 200, `"name": "room/lamp"`},
			{"GET", lamp, ``, ``, 200, "on\n"},
			{"GET", "/v1/keys/room%2Flamp", ``, ``, 200, "on\n"},
			{"PUT", lamp, `off`, `If-None-Match: *`, 412, ``},
			{"PUT", lamp, "\xff\x00", `If-Match: ETAG`, 200, ``},
			{"PUT", lamp, "late", `If-Match: OLD`, 412, ``},
			{"GET", lamp, ``, ``, 200, "\xff\x00"},
			{"DELETE", lamp, ``, `If-Match: OLD`, 412, ``},
			{"DELETE", lamp, ``, `If-Match: ETAG`, 204, ``},
			{"DELETE", lamp, ``, ``, 404, `no such key`},
			{"PUT", lamp, ``, ``, 200, ``},
			{"PUT", lamp + "?ttl=5s", `short`, ``, 200, ``},
			{"PUT", lamp + "?ttl=1s", `short`, ``, 400, `at least 2s`},
			{"PUT", lamp + "?ttl=", `short`, ``, 400, `?ttl= is not valid`},
			{"PUT", lamp + "?tll=5s", `short`, ``, 400, `unknown parameter`},
			{"GET", lamp + "?ttl=5s", ``, ``, 400, `unknown parameter`},
			{"PUT", lamp, strings.Repeat("x", 3<<20), ``, 413, `may have at most 1568768 bytes`},
			{"PUT", lamp, strings.Repeat("x", 1600<<10), ``, 413, `may have at most 1568768 bytes`},
			{"PUT", "/v1/keys/" + strings.Repeat("k", 8<<10), strings.Repeat("x", 1568768), ``, 413, `fewer if the key is long`},
			{"PUT", "/v1/keys/room/", `on`, ``, 400, `an unset variable`},
			{"PUT", "/v1/keys/", `on`, ``, 400, `an unset variable`},
			{"PUT", "/v1/keys/room//lamp", `on`, ``, 400, `a name in the path is empty`},
			{"PUT", "/v1/keys//room/lamp", `on`, ``, 400, `write a / in it as %2F`},
			{"PUT", "/v1/keys/%2Froom/lamp", `on`, ``, 200, `"name": "/room/lamp"`},
			{"POST", lamp, `on`, ``, 405, `use GET, PUT or DELETE`},
			{"GET", "/v1/keys", ``, ``, 200, `"key": "/room/lamp"`},
			{"GET", "/v1/keys?prefix=/room/", ``, ``, 200, `"value": "on"`},
			{"GET", "/v1/keys?prefix=/quorate/v1", ``, ``, 403, ``},
			{"DELETE", "/v1/keys", ``, ``, 400, `an unset variable`},
			{"DELETE", "/v1/keys?prefix=/quo", ``, ``, 403, ``},
			{"DELETE", "/v1/keys?prefix=/quorate/v1", ``, ``, 403, ``},
			{"DELETE", "/v1/keys?prefix=/room/", ``, `If-Match: OLD`, 400, `If-Match`},
			{"DELETE", "/v1/keys?prefix=/room/", ``, ``, 200, `"deleted": 1`},
			{"GET", "/v1/keys?prefix=/room/", ``, ``, 200, `[]`},
			{"GET", "/v1/keys/%2Fquorate%2Fv1%2Flock%2Fx%2F1", ``, ``, 403, `is reserved`},
			{"PUT", "/v1/keys/%2Fquorate/v1/lock/x/1", `on`, ``, 403, `use their own routes`},
			{"DELETE", "/v1/keys/%2Fquorate%2F", ``, ``, 403, ``},
			{"PUT", "/v1/keys/%2Fquorate", `mine`, ``, 200, ``},
		} {
			now := send(h, "GET", lamp, "").Header().Get("ETag")
			c.header = strings.NewReplacer("ETAG", now, "OLD", `"1"`).Replace(c.header)
			var headers []string
			if c.header != "" {
				headers = []string{c.header}
			}
			w := send(h, c.method, c.path, c.body, headers...)
			if w.Code != c.want || !strings.Contains(w.Body.String(), c.has) {
				t.Errorf("row %d, %s %s %s: %d %s", i, c.method, c.path, c.header, w.Code, w.Body)
			}
			if w.Code >= 400 && !strings.Contains(w.Body.String(), `"do": "`) {
				t.Errorf("row %d is rejected without advice: %s", i, w.Body)
			}
			v.Elapse(time.Second)
		}
		v.Elapse(10 * time.Second)
		if w := send(h, "GET", lamp, ""); w.Code != 404 {
			t.Errorf("after its ttl: %d %s", w.Code, w.Body)
		}
		all := strings.Join(stream.events(), "\n")
		for _, want := range []string{
			`{"key":"room/lamp"}` + "\n" + `{"key":"room/lamp","value":"on\n","version":`,
			`"value_base64":"/wA="`,
			`"value":"short"`,
		} {
			if !strings.Contains(all, want) {
				t.Errorf("the events lack %s:\n%s", want, all)
			}
		}
		if !strings.HasSuffix(all, `{"key":"room/lamp"}`) {
			t.Errorf("the last event is not the end of the key:\n%s", all)
		}

		v.Faults(nodetest.Faults{Unknown: 1})
		if w := send(h, "PUT", lamp, "on", "If-None-Match: *"); w.Code != 503 || w.Header().Get("Retry-After") != "" {
			t.Errorf("a conditional change without an answer: %d %v %s", w.Code, w.Header(), w.Body)
		}
		v.Heal()
		v.Self().Crash()
		<-streamed
	})
}

// A key's TTL does not restart, neither on a leader change nor on a renewal of its lease.
func TestKeyTTLIsFixed(t *testing.T) {
	t.Parallel()
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		mux := http.NewServeMux()
		api.API{Client: v.Recipes, Streams: api.NewCapacity(1)}.RouteKeys(mux)
		send(mux, "PUT", "/v1/keys/ban?ttl=30s", "yes")
		v.Elapse(30*time.Second - time.Millisecond)
		if _, err := v.Server().KeepAliveOnce(t.Context(), v.LeaseOf("ban")); err != nil {
			t.Fatalf("just before its ttl: %v", err)
		}
		v.Elapse(time.Second)
		if w := send(mux, "GET", "/v1/keys/ban", ""); w.Code != 404 {
			t.Errorf("after its ttl: %d %s", w.Code, w.Body)
		}
	})
}

func TestListKeys(t *testing.T) {
	t.Parallel()
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		mux := http.NewServeMux()
		api.API{Client: v.Recipes, Streams: api.NewCapacity(1)}.RouteKeys(mux)
		for i := range 130 { // more than a page before, in and after the reserved range
			put := func(prefix string) clientv3.Op { return clientv3.OpPut(fmt.Sprint(prefix, i), "v") }
			if _, err := v.Server().Txn(t.Context()).Then(put("/a"), put("/quorate/x"), put("z")).Commit(); err != nil {
				t.Fatal(err)
			}
		}
		if body := send(mux, "GET", "/v1/keys", "").Body.String(); strings.Count(body, `"key"`) != 260 || strings.Contains(body, "quorate") {
			t.Errorf("want 260 keys, none of them reserved:\n%s", body)
		}

		stream, ended := follow(t.Context(), mux, "/v1/keys?prefix=big/")
		send(mux, "PUT", "/v1/keys/big/first", "on")
		v.Elapse(time.Second)
		if events := strings.Join(stream.events(), "\n"); !strings.Contains(events, `[{"key":"big/first","value":"on"`) {
			t.Errorf("the events are %s", events)
		}
		for i := range 16 {
			send(mux, "PUT", fmt.Sprint("/v1/keys/big/", i), strings.Repeat("x", 1<<20))
		}
		v.Elapse(time.Second)
		<-ended
		if w := send(mux, "GET", "/v1/keys?prefix=big/", ""); w.Code != 400 {
			t.Errorf("past the limit: status %d", w.Code)
		}
	})
}
