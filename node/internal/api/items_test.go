package api_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/node/internal/api"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

// itemRoutes returns a function that sends a request and checks its status.
func itemRoutes(t *testing.T, v *nodetest.VirtualNode) func(method, path, body string, want int) string {
	mux := http.NewServeMux()
	a := api.API{Name: "box1", Client: v.Recipes, Streams: api.NewCapacity(1)}
	a.Route(mux)
	a.RouteWrites(mux)
	a.RouteOperations(mux)
	return func(method, path, body string, want int) string {
		t.Helper()
		w := send(api.Normalize(mux), method, path, body)
		if w.Code != want {
			t.Errorf("%s %.80s: %d %.300s", method, path, w.Code, w.Body)
		}
		return w.Body.String()
	}
}

func TestItemRoutes(t *testing.T) {
	t.Parallel()
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		send := itemRoutes(t, v)
		list := func(path string) (its []struct{ ID, Raw string }) {
			t.Helper()
			if err := json.Unmarshal([]byte(send("GET", path, "", 200)), &its); err != nil {
				t.Fatal(err)
			}
			return its
		}
		const items, body = "/v1/queues/jobs/items", " {\r\n\t\"url\": \"?a=1&b=<2>\", \"n\": 1.50\n}\n"
		send("POST", items, body, 201)
		send("POST", items, "2", 201)
		q := recipes.NewQueue[json.RawMessage](v, "jobs")
		ds, err := q.Receive(t.Context(), 1)
		if err != nil || string(ds[0].Value) != body || ds[0].Settle(recipes.Reject("")) != nil {
			t.Fatalf("received %v, %v", ds, err)
		}
		for _, query := range []string{"?dead=true", "?dead", "?dead=1&unknown=x"} {
			if its := list(items + query); len(its) != 1 || its[0].Raw != body {
				t.Errorf("%s lists %+v", query, its)
			}
		}
		if its := list(items + "?dead=false"); len(its) != 1 || its[0].Raw != "2" {
			t.Errorf("the items are %+v", its)
		}
		for _, query := range []string{"?dead=perhaps", "?key=k", "?after=x"} {
			send("GET", items+query, "", 400)
		}
		const jobs = "/v1/queues/jobs"
		send("POST", items+"/"+ds[0].ID+"/requeue", "", 204)
		send("POST", items+"/"+ds[0].ID+"/waive", "", 404)
		if ds, err = q.Receive(t.Context(), 1); err != nil {
			t.Fatal(err)
		}
		send("DELETE", items+"/"+ds[0].ID, "", 409)
		send("POST", items+"/"+ds[0].ID+"/break", "", 400)
		send("POST", fmt.Sprint(items, "/", ds[0].ID, "/break?fence=", ds[0].Fence()), "", 204)
		if err := ds[0].Settle(nil); !errors.Is(err, recipes.ErrLost) {
			t.Errorf("after a break: %v", err)
		}
		if ds, err = q.Receive(t.Context(), 1); err != nil || ds[0].Settle(recipes.Reject("")) != nil {
			t.Fatal(err)
		}
		send("PUT", jobs+"/pause", "", 204)
		send("PUT", jobs+"/limits?at_once=3", "", 204)
		send("PUT", jobs+"/limits", `{"at_once": 4}`, 400)
		if got := send("GET", jobs, "", 200); !strings.Contains(got, `"paused": true`) || !strings.Contains(got, `"at_once": 3`) {
			t.Errorf("the queue is %s", got)
		}
		send("DELETE", jobs+"/pause", "", 204)
		if got := send("POST", "/v1/queues/other/requeue", "", 200); !strings.Contains(got, `"requeued": 0`) {
			t.Error(got)
		}
		v.Elapse(time.Second)
		send("DELETE", items+"?id=7", "", 400)
		send("DELETE", "/v1/queues/jobs", "", 409)
		for _, query := range []string{"?dead=true", ""} {
			if got := send("DELETE", items+query, "", 200); !strings.Contains(got, `"removed": 1`) {
				t.Errorf("DELETE %s: %s", query, got)
			}
		}

		// Stored items that are nested too deeply, or are not JSON, do not break the list.
		deep := strings.Repeat("[", 9999) + strings.Repeat("]", 9999)
		for id, value := range map[string]string{"a": deep, "b": "no JSON", "c": "\"\xff\"", "d": "4"} {
			if _, err := v.Etcd().Put(t.Context(), "/quorate/v1/queue/odd/q/i/"+id, "{\"v\":1}\n{\"since\":999999999999999999}\n"+value); err != nil {
				t.Fatal(err)
			}
		}
		if its := list("/v1/queues/odd/items"); len(its) != 4 {
			t.Errorf("%d of 4 odd items are listed", len(its))
		}
		send("DELETE", "/v1/queues/odd", "", 200)
		if its := list("/v1/queues/odd/items"); len(its) != 0 {
			t.Errorf("the removed queue has %d items", len(its))
		}

		// Just past the limits.
		nested := func(depth int) string { return strings.Repeat("[", depth) + strings.Repeat("]", depth) }
		send("POST", items, nested(100), 201)
		send("POST", items, nested(101), 400)
		if _, err := q.Enqueue(t.Context(), json.RawMessage(nested(101))); !errors.Is(err, recipes.ErrValue) {
			t.Errorf("an item of 101 levels: %v", err)
		}
		send("POST", items, `"`+strings.Repeat("x", 3<<19)+`"`, 413)
		send("POST", items+"?key="+strings.Repeat("k", 256), "1", 400)
		send("POST", items+"?after=x"+strings.Repeat(",x", 50), "1", 400)
	})
}

// The limits that an HTTP consumer requests are validated and enforced.
func TestConsumerLimits(t *testing.T) {
	t.Parallel()
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		h := serve(t, v.Recipes, 10)
		defer h.stop()
		for _, query := range []string{"at_once=-1", "at_once=x", "per_second=NaN", "per_second=", "max=101"} {
			if code, text := h.request("POST", "/v1/queues/jobs/consumers?"+query); code != 400 {
				t.Errorf("?%s: %d %s", query, code, text)
			}
		}
		q := recipes.NewQueue[int](v, "jobs")
		if _, err := q.EnqueueAll(t.Context(), make([]int, 9)); err != nil {
			t.Fatal(err)
		}
		c := h.acquire("/v1/queues/jobs/consumers?max=9&at_once=2&per_second=Inf")
		defer c.close()
		c.await("item")
		c.await("item")
		c.await("waiting")
		if i, err := q.Info(t.Context()); err != nil || i.Taken != 2 || i.Consumers[0].Limits.AtOnce != 2 {
			t.Errorf("the queue is %+v, %v", i, err)
		}
	})
}
