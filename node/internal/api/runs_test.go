package api_test

import (
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes/schedule"
)

// Each run of a schedule goes to one caller, and its verdict is stored before it is acknowledged.
func TestRuns(t *testing.T) {
	t.Parallel()
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		defer v.Elapse(time.Minute) // until the responses have finished
		h := serve(t, v.Recipes, 10)
		defer h.stop()
		for query, want := range map[string]string{
			"x": "either ?every= or ?cron=", "x?every=1h&cron=@daily": "either", "x?every=": "?every=", "x?every=10ms": "once a second",
			"x?cron=61+*+*+*+*": "minute", "x?every=1h&late=-1s": "negative", strings.Repeat("x", 250) + "?every=1h": "250 bytes",
		} {
			if code, text := h.request("POST", "/v1/schedules/"+query); code != 400 || !strings.Contains(text, want) {
				t.Errorf("%s: %d %s", query, code, text)
			}
		}
		c := h.acquire("/v1/schedules/report?cron=*+*+*+*+*")
		defer c.close()
		var last responseLine
		for _, verdict := range []string{"done", "failed?why=no%20paper", "failed", "done"} {
			e := c.await("item")
			if e.Attempt != 1 || e.Fence <= last.Fence || e.ID <= last.ID || string(e.Value) != `{"slot":"`+e.ID+`"}` {
				t.Errorf("%+v after %+v", e, last)
			}
			last = e
			if code, text := h.request("GET", "/v1/holds/"+e.Hold); code != 200 {
				t.Errorf("GET: %d %s", code, text)
			}
			if code, text, _ := h.requestWithBody("PUT", "/v1/holds/"+e.Hold+"/settings/by", "1"); code != 200 {
				t.Errorf("a setting under a run: %d %s", code, text)
			}
			if code, text := h.request("POST", "/v1/holds/"+e.Hold+"/later"); code != 400 || !strings.Contains(text, "done, failed") {
				t.Errorf("later: %d %s", code, text)
			}
			for range 2 {
				if code, text := h.request("POST", "/v1/holds/"+e.Hold+"/"+verdict); code != 204 {
					t.Errorf("%s: %d %s", verdict, code, text)
				}
			}
			all, err := schedule.List(t.Context(), v)
			if err != nil || len(all) != 1 || all[0].Ended.IsZero() || (all[0].Error == "") != (verdict == "done") {
				t.Errorf("after %s: %+v, %v", verdict, all, err)
			}
		}
		e := c.await("item")
		v.LoseLeader(time.Minute)
		if code, text := h.request("POST", "/v1/holds/"+e.Hold+"/done"); code == 204 {
			t.Errorf("done without a majority: %d %s", code, text)
		}
		v.Heal()
	})
}

// A run whose caller dies is started at most three times, or only once with ?once=.
func TestPoisonRun(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	nodetest.Virtual(t, 3, func(t *testing.T, v *nodetest.VirtualNode) {
		defer v.Elapse(time.Minute) // until the responses have finished
		h := serve(t, v.Recipes, 10)
		defer h.stop()
		for path, starts := range map[string]int{"/v1/schedules/a?every=5m": 3, "/v1/schedules/b?every=5m&once=true": 1} {
			slot := ""
			for i := 1; i <= starts+1; i++ {
				c := h.acquire(path)
				e := c.await("item")
				c.close()
				if i == 1 {
					slot = e.ID
				}
				if again := i <= starts; (e.ID == slot) != again || (again && e.Attempt != i) {
					t.Errorf("%s: caller %d got %+v; the first slot was %s", path, i, e, slot)
				}
			}
		}
	})
}
