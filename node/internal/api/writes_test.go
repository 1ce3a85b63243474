package api_test

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/node/internal/api"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

// send sends a request with headers that are written as "Name: value".
func send(h http.Handler, method, path, body string, headers ...string) *httptest.ResponseRecorder {
	r := httptest.NewRequest(method, path, strings.NewReader(body))
	for _, line := range headers {
		k, v, _ := strings.Cut(line, ": ")
		r.Header.Add(k, v)
	}
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	return w
}

func writable(v *nodetest.VirtualNode) http.Handler {
	mux := http.NewServeMux()
	a := api.API{Name: "box1", Client: v.Recipes}
	a.Route(mux)
	a.RouteWrites(mux)
	return api.Normalize(mux)
}

func TestWrites(t *testing.T) {
	t.Parallel()
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		h := writable(v)
		const limits, items = "/v1/settings/limits", "/v1/queues/jobs/items"
		for i, c := range []struct {
			method, path, body, header string
			want                       int
			has                        string // in the response
		}{
			{"PUT", limits, `{"rps": 5}`, `If-Match: "3"`, 412, `"code": "changed"`},
			{"PUT", limits, `{"rps": 5}`, `If-None-Match: *`, 200, `"version": 1`},
			{"PUT", limits, `{"rps": 6}`, `If-None-Match: *`, 412, ``},
			{"PUT", limits, `{"rps": 6}`, `If-Match: "0"`, 412, ``},
			{"PUT", limits, `{"rps": 6}`, `If-Match: "1"`, 200, `"version": 2`},
			{"PUT", limits, `{"rps": 7}`, `If-Match: "1"`, 412, ``},
			{"PUT", limits, "\ufeff {\"rps\": 8}\r\n", `If-Match: W/"2"`, 200, `"version": 3`},
			{"GET", limits, ``, ``, 200, `"rps": 8`},
			{"DELETE", limits, ``, `If-Match: "2"`, 412, ``},
			{"DELETE", limits, ``, ``, 200, `"version": 4`},
			{"GET", limits, ``, ``, 200, `"deleted": true`},
			{"DELETE", "/v1/settings/new", ``, ``, 404, `"code": "not-found"`},
			{"PUT", "/v1/settings/new", `1`, `If-Match: "0"`, 200, `"version": 1`},
			{"PUT", "/v1/settings/password?secrets=true", `"a"`, ``, 400, `write ?secret=true`},
			{"PUT", "/v1/settings/password?serret", `"a"`, ``, 400, `write ?secret=true`},
			{"PUT", "/v1/settings/password?secert", `"a"`, ``, 400, `write ?secret=true`},
			{"PUT", "/v1/settings/password?secret=true&session_id=7&setter=bob&street=a", `"a"`, ``, 200, `"version": 1`},
			{"PUT", "/v1/settings/password", `"b"`, ``, 200, `"version": 2`},
			{"GET", "/v1/settings/password", ``, ``, 200, `"secret": true`},

			{"PUT", limits, ``, ``, 400, `the body is empty`},
			{"PUT", limits, `fast`, ``, 400, `write a string in quotes`},
			{"PUT", limits, "\"caf\xe9\"", ``, 400, `not UTF-8`},
			{"PUT", limits, `1`, `If-Match: *`, 400, `is not a version`},
			{"PUT", limits, `1`, `If-Match: `, 400, `is not a version`},
			{"PUT", limits, `1`, `If-None-Match: "4"`, 400, ``},
			{"PUT", limits, `"` + strings.Repeat("x", 800<<10) + `"`, ``, 400, `the limit is`},
			{"PUT", limits, strings.Repeat("1", 3<<20), ``, 413, ``},
			{"PUT", "/v1/settings/" + strings.Repeat("x", 256), `1`, ``, 400, `"code": "name"`},
			{"DELETE", "/v1/settings/", ``, ``, 400, `the name is empty`},
			{"DELETE", "/v1/settings", ``, ``, 405, `PUT and DELETE /v1/settings/NAME`},
			{"POST", "/v1/locks/x", ``, ``, 405, `is read-only`},

			{"POST", items, `{"to": "a"}`, ``, 201, `"id": `},
			{"POST", items + "?priority=5&delay=30s&key=a%26b", `1`, `Idempotency-Key: order-7`, 201, `"id": "order-7"`},
			{"POST", items, `1`, `Idempotency-Key: "order-7"`, 201, `"duplicate": true`},
			{"POST", items, `1`, `Idempotency-Key: `, 400, `the Idempotency-Key is empty`},
			{"POST", items + "?prio=5", `1`, ``, 400, `items have priority, delay, retain, key, coalesce and after`},
			{"POST", items + "?priority=high", `1`, ``, 400, `?priority=high`},
			{"POST", items + "?key=", `1`, ``, 400, `an unset variable`},
			{"POST", items + "?delay=-1s", `1`, ``, 400, `a negative delay`},
			{"POST", "/v1/queues//items", `1`, ``, 400, `a name in the path is empty`},
			{"GET", "/v1/queues/jobs", ``, ``, 200, `"name": "jobs"`},
			{"GET", items + "?max=1", ``, ``, 200, `"to": "a"`},
			{"GET", items + "?max=", ``, ``, 400, `is not a number of items`},

			{"POST", "/v1/schedules/report/runs", ``, ``, 404, `"code": "not-found"`},
			{"POST", "/v1/schedules/report/runs", ``, `Idempotency-Key: 7`, 400, `runs have no Idempotency-Key`},
		} {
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
		}
		if got := send(h, "GET", limits, "").Header().Get("ETag"); got != `"4"` {
			t.Errorf("ETag: %s", got)
		}

		v.NoSpace(time.Minute)
		for _, c := range [][2]string{{"PUT", limits}, {"POST", items}} {
			if w := send(h, c[0], c[1], "1"); w.Code != http.StatusInsufficientStorage {
				t.Errorf("%s %s without space: %d %s", c[0], c[1], w.Code, w.Body)
			}
		}
	})
}

// A caller that gets no response is told to retry only if the write then takes effect once.
func TestRepeatable(t *testing.T) {
	t.Parallel()
	nodetest.Virtual(t, 3, func(t *testing.T, v *nodetest.VirtualNode) {
		h := writable(v)
		const plain, keyed = "/v1/queues/plain/items", "/v1/queues/keyed/items"
		v.Faults(nodetest.Faults{Unknown: 1})
		if w := send(h, "POST", plain, "1"); w.Code != 503 || w.Header().Get("Retry-After") != "" || !strings.Contains(w.Body.String(), "check the queue") {
			t.Errorf("an item without a key: %d, Retry-After %q, %s", w.Code, w.Header().Get("Retry-After"), w.Body)
		}
		w := send(h, "POST", keyed, "1", "Idempotency-Key: a")
		for ; w.Code == 503; w = send(h, "POST", keyed, "1", "Idempotency-Key: a") {
			if w.Header().Get("Retry-After") == "" {
				t.Fatalf("an item with a key: %s", w.Body)
			}
			v.Heal()
		}
		v.Elapse(10 * time.Second)
		if n, err := recipes.NewQueue[json.RawMessage](v, "keyed").Len(t.Context()); n != 1 || err != nil || w.Code != 201 {
			t.Errorf("%d items with one key after %d, %v", n, w.Code, err)
		}
	})
}

// A prefix may be stripped with or without its trailing slash.
func TestPrefix(t *testing.T) {
	t.Parallel()
	mux := http.NewServeMux()
	api.API{Client: func() *recipes.Client { return nil }}.Route(mux)
	for _, prefix := range []string{"/cluster", "/cluster/"} {
		if code, body := get(http.StripPrefix(prefix, api.Normalize(mux)), "/cluster/v1/locks/a%2Fb"); code != 503 || !strings.Contains(body, "starting") {
			t.Errorf("%s: %d %s", prefix, code, body)
		}
	}
}

// HAProxy and curl -f treat a redirect as success, so every machine would appear to lead.
func TestNobodyIsRedirected(t *testing.T) {
	t.Parallel()
	mux := http.NewServeMux()
	api.API{Client: func() *recipes.Client { return nil }}.Route(mux)
	for _, path := range []string{"/v1/elections//me", "/v1/elections//leader", "/v1/elections/./me", "//v1/elections/x/me"} {
		r := httptest.NewRequest("GET", "/", nil)
		r.URL.Path = path
		w := httptest.NewRecorder()
		api.Normalize(mux).ServeHTTP(w, r)
		if w.Code != 400 {
			t.Errorf("%s: %d %s", path, w.Code, w.Body)
		}
	}
}

// An item with ?after= waits for those that it names, by their refs or their keys.
func TestEnqueueCoalesce(t *testing.T) {
	t.Parallel()
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		h := writable(v)
		const items = "/v1/queues/jobs/items?coalesce=true"
		for _, duplicate := range []bool{false, true} {
			var got struct{ Duplicate bool }
			if w := send(h, "POST", items, `"a"`); w.Code != 201 || json.Unmarshal(w.Body.Bytes(), &got) != nil || got.Duplicate != duplicate {
				t.Errorf("%d %s", w.Code, w.Body)
			}
		}
		for query, body := range map[string]string{"": `{"on":true}`, "&priority=1": `"a"`, "&delay=2m": `"a"`, "&key=k": `"a"`, "x": `"a"`} {
			if w := send(h, "POST", items+query, body); w.Code != 400 {
				t.Errorf("%s with %s: %d %s", query, body, w.Code, w.Body)
			}
		}
	})
}

func TestEnqueueAfter(t *testing.T) {
	t.Parallel()
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		h := writable(v)
		const items = "/v1/queues/jobs/items"
		var build struct{ Ref string }
		json.Unmarshal(send(h, "POST", items, `"build"`).Body.Bytes(), &build)
		send(h, "POST", items, `"lint"`, "Idempotency-Key: lint")
		for query, want := range map[string]int{
			"?after=" + build.Ref: 201, "?after=lint&after=" + build.Ref: 201, "?after=lint,+" + build.Ref: 201,
			"?after=": 400, "?after=lint,": 400, "?after=nobody": 400, "?after=lint&key=a": 400,
		} {
			if w := send(h, "POST", items+query, `"test"`); w.Code != want {
				t.Errorf("%s: %d %s", query, w.Code, w.Body)
			}
		}
		if shown := send(h, "GET", "/v1/queues/jobs", "").Body.String(); !strings.Contains(shown, `"waiting": 3`) || !strings.Contains(shown, `"ready": 2`) {
			t.Errorf("the queue is %s", shown)
		}
	})
}
