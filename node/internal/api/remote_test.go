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

func remote(hs *api.Holds) { hs.Remote = true }

// A remote caller's holds are released 30 s after its last refresh, even if its connection stays open and is read.
func TestRemoteCallersMustRefresh(t *testing.T) {
	t.Parallel()
	nodetest.Virtual(t, 2, func(t *testing.T, v *nodetest.VirtualNode) {
		defer v.Elapse(time.Minute) // until the responses have finished
		h := serve(t, v.Recipes, 10, remote)
		defer h.stop()
		reads := v.Seed()%2 == 0
		acquire := func(path string) *caller {
			if reads {
				return h.acquire(path)
			}
			return h.acquireSlowly(path, 5*time.Minute)
		}
		if _, err := recipes.NewQueue[int](v, "jobs").Enqueue(t.Context(), 1); err != nil {
			t.Fatal(err)
		}
		lock := acquire("/v1/locks/x")
		worker := acquire("/v1/queues/jobs/consumers")
		idle := h.acquire("/v1/queues/empty/consumers")
		held := lock.await("held")
		if held.From != 0 || held.Until != 0 {
			t.Errorf("a remote caller is told the node's clock: %+v", held)
		}
		_, line, end := h.requestWithBody("POST", "/v1/services/web", `{"addr": "-", "id": "far"}`)
		defer end()
		var listed responseLine
		json.Unmarshal([]byte(line), &listed)
		ids := []string{held.Hold, worker.await("item").Hold, listed.Hold}
		for range 4 {
			v.Elapse(25 * time.Second)
			for _, id := range ids {
				if code, text := h.request("GET", "/v1/holds/"+id); code != 200 {
					t.Fatalf("a caller that refreshes: %d %s", code, text)
				}
			}
		}
		v.Elapse(33 * time.Second)
		for path, want := range map[string]string{
			"/v1/locks/x": `"holders": []`, "/v1/queues/jobs": `"consumers": []`, "/v1/services/web": `"instances": []`,
			"/v1/queues/empty": "box1:4711", // it has no hold to refresh
		} {
			if _, text := h.request("GET", path); !strings.Contains(text, want) {
				t.Fatalf("33 s after the last refresh %s is %s", path, text)
			}
		}
		for _, id := range ids {
			if code, text := h.request("GET", "/v1/holds/"+id); code != 410 {
				t.Errorf("a caller that refreshes too late: %d %s", code, text)
			}
		}
		if reads {
			for _, c := range []*caller{lock, worker} {
				if e := c.await("lost"); e.Code != "forgotten" || !strings.Contains(e.Do, "GET /v1/holds/ID") {
					t.Errorf("the last line is %+v", e)
				}
			}
		}
		idle.close()
	})
}

// A proxy may close the connection while the caller still relies on the time that it was granted.
func TestRemoteOutlastsItsConnection(t *testing.T) {
	t.Parallel()
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		defer v.Elapse(time.Minute) // until the responses have finished
		h := serve(t, v.Recipes, 10, remote)
		defer h.stop()
		for _, path := range []string{"/v1/locks/x", "/v1/elections/x", "/v1/semaphores/x?limit=1"} {
			for _, way := range []string{"never asked", "asked", "asked and gave it back"} {
				first := h.acquire(path)
				id := first.await("held").Hold
				next := h.acquire(path)
				next.await("waiting")
				var granted struct{ Seconds float64 }
				start := time.Now()
				if way != "never asked" {
					_, text := h.request("GET", "/v1/holds/"+id)
					json.Unmarshal([]byte(text), &granted)
					if granted.Seconds < 5 {
						t.Errorf("%s: told %s", path, text)
					}
				}
				first.close()
				if way == "asked and gave it back" {
					v.Elapse(10 * time.Millisecond)
					if code, text := h.request("GET", "/v1/holds/"+id); code != 410 {
						t.Errorf("%s: without its connection it is told %d %s", path, code, text)
					}
					if code, text := h.request("DELETE", "/v1/holds/"+id); code != 204 {
						t.Errorf("%s: DELETE: %d %s", path, code, text)
					}
					granted.Seconds = 0
				}
				next.await("held")
				if took := time.Since(start).Seconds(); took < granted.Seconds || took > granted.Seconds+0.5 {
					t.Errorf("%s, %s: the next has it after %v s, want %v", path, way, took, granted.Seconds)
				}
				next.close()
			}
		}
	})
}

// Behind a middleware that cannot flush, no line would arrive in time, so nothing is acquired.
func TestRemoteNeedsFlush(t *testing.T) {
	t.Parallel()
	mux, w := http.NewServeMux(), httptest.NewRecorder()
	(&api.Holds{Remote: true}).Route(mux)
	mux.ServeHTTP(struct{ http.ResponseWriter }{w}, httptest.NewRequest("POST", "/v1/locks/x", nil))
	if w.Code != http.StatusNotImplemented || !strings.Contains(w.Body.String(), "Unwrap") {
		t.Errorf("%d %s", w.Code, w.Body)
	}
}
