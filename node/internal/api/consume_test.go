package api_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

// Each verdict has its effect on the item, and is idempotent.
func TestVerdicts(t *testing.T) {
	t.Parallel()
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		h := serve(t, v.Recipes, 10)
		defer h.stop()
		q := recipes.NewQueue[string](v, "jobs")
		for _, id := range []string{"done", "failed", "later", "rejected", "left"} {
			if _, err := q.Enqueue(t.Context(), id, recipes.ItemOptions{ID: id}); err != nil {
				t.Fatal(err)
			}
		}
		for path, want := range map[string]string{
			"/v1/queues/jobs/consumers?max=0":                       "1 to 100",
			"/v1/queues/jobs/consumers?max=":                        "?max=",
			"/v1/queues/" + strings.Repeat("x", 256) + "/consumers": "256 bytes",
		} {
			if code, text := h.request("POST", path); code != 400 || !strings.Contains(text, want) {
				t.Errorf("POST %s: %d %s", path, code, text)
			}
		}
		c := h.acquire("/v1/queues/jobs/consumers") // one item at a time, in order
		for i, verdict := range []string{"done", "failed?why=no%20paper", "later?delay=1%20hour", "rejected?why=no%20such%20address"} {
			e := c.await("item")
			name, _, _ := strings.Cut(verdict, "?")
			if e.ID != name || e.Attempt != 1 || e.Fence == 0 || string(e.Value) != `"`+name+`"` {
				t.Errorf("item %d: %+v", i, e)
			}
			if code, text := h.request("GET", "/v1/holds/"+e.Hold); code != 200 {
				t.Errorf("GET of an item: %d %s", code, text)
			}
			for range 2 { // the response may have got lost
				if code, text := h.request("POST", "/v1/holds/"+e.Hold+"/"+verdict); code != 204 {
					t.Errorf("%s: %d %s", verdict, code, text)
				}
			}
			other := "done"
			if i == 0 {
				other = "failed"
			}
			if code, text := h.request("POST", "/v1/holds/"+e.Hold+"/"+other); code != 409 || !strings.Contains(text, "settled in another way") {
				t.Errorf("%s after %s: %d %s", other, verdict, code, text)
			}
			for bad, want := range map[string]int{"lost": 404, "later?delay=": 400, "later?delay=-1s": 400, "done?why=x": 400} {
				if code, text := h.request("POST", "/v1/holds/"+e.Hold+"/"+bad); code != want {
					t.Errorf("%s: %d %s", bad, code, text)
				}
			}
		}
		left := c.await("item")
		if code, text := h.request("GET", "/v1/queues/jobs"); code != 200 || !strings.Contains(text, "box1:4711") {
			t.Errorf("the consumer is shown as %d %s", code, text)
		}
		second := h.acquire("/v1/queues/jobs/consumers")
		if again := second.await("item"); again.ID != "failed" || again.Attempt != 2 {
			t.Errorf("after a failure: %+v", again)
		}
		c.close()
		second.close()
		v.Elapse(time.Second)
		if code, text := h.request("POST", "/v1/holds/"+left.Hold+"/done"); code != 410 {
			t.Errorf("done after the end of the connection: %d %s", code, text)
		}
		i, err := q.Info(t.Context())
		if err != nil || i.Ready+i.Delayed != 3 || i.Dead != 1 || i.Taken != 0 {
			t.Errorf("the queue is %+v, %v", i, err)
		}
	})
}

// A caller that loses an item with the node's lease is notified, and gets the next ones on the same connection.
func TestItemsAfterLoss(t *testing.T) {
	t.Parallel()
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		h := serve(t, v.Recipes, 10)
		defer h.stop()
		q := recipes.NewQueue[string](v, "jobs")
		if _, err := q.Enqueue(t.Context(), "x"); err != nil {
			t.Fatal(err)
		}
		c := h.acquire("/v1/queues/jobs/consumers")
		defer c.close()
		first := c.await("item")
		all, err := v.Server().Leases(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		for _, l := range all.Leases {
			v.ExpireLease(l.ID)
		}
		for e := range c.lines {
			if e.Event == "item" {
				if e.ID != first.ID || e.Fence <= first.Fence {
					t.Errorf("%+v came after %+v", e, first)
				}
				return
			}
			if e.Event == "lost" && e.Hold != first.Hold {
				t.Errorf("lost: %+v", e)
			}
		}
		t.Error("the response ended with the lost item")
	})
}

// An item that crashes its consumers is dead-lettered.
func TestPoisonItem(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	nodetest.Virtual(t, 5, func(t *testing.T, v *nodetest.VirtualNode) {
		h := serve(t, v.Recipes, 10)
		defer h.stop()
		q := recipes.NewQueue[string](v, "jobs")
		if _, err := q.Enqueue(t.Context(), "deadly"); err != nil {
			t.Fatal(err)
		}
		for n := 1; n <= 10; n++ {
			c := h.acquire("/v1/queues/jobs/consumers")
			if e := c.await("item"); e.Attempt != n {
				t.Errorf("attempt %d is reported as %d", n, e.Attempt)
			}
			c.close()
		}
		v.Elapse(time.Minute)
		if i, err := q.Info(t.Context()); err != nil || i.Dead != 1 || i.Ready+i.Delayed+i.Taken != 0 {
			t.Errorf("after ten deaths: %+v, %v", i, err)
		}
	})
}

// Despite faults of callers, nodes and responses, each item is delivered, and none after its done was acknowledged.
func TestItemsThroughFaults(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	nodetest.Virtual(t, testenv.Cases(40), func(t *testing.T, v *nodetest.VirtualNode) {
		const items = 40
		v.Faults()
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		var mu sync.Mutex
		got, done := map[string]int{}, map[string]bool{}
		var wg sync.WaitGroup
		for i := range 3 {
			name := fmt.Sprint("box", i)
			h := serve(t, func() *recipes.Client { return v.Process(name).Recipes() }, 10)
			defer h.stop()
			wg.Go(func() {
				for n := i; ctx.Err() == nil; n++ {
					c := h.acquire("/v1/queues/jobs/consumers?max=3")
					for e := range c.lines {
						if e.Event != "item" {
							if e.Event != "waiting" || ctx.Err() != nil {
								break
							}
							continue
						}
						mu.Lock()
						got[e.ID]++
						if done[e.ID] {
							t.Errorf("item %s came again after its done was answered", e.ID)
						}
						mu.Unlock()
						n++
						if n%7 == 0 {
							break // it dies
						}
						for range 3 {
							code, _ := h.request("POST", "/v1/holds/"+e.Hold+"/done")
							if code == 204 {
								mu.Lock()
								done[e.ID] = true
								mu.Unlock()
							}
							if code != 503 {
								break
							}
						}
					}
					c.close()
					wait.Sleep(ctx, time.Second)
				}
			})
			wg.Go(func() {
				for n := i; wait.Sleep(ctx, time.Duration(5+n%4*7)*time.Second); n++ {
					v.Process(name).Crash()
				}
			})
		}
		q := recipes.NewQueue[int](v, "jobs")
		for i := range items {
			for {
				if _, err := q.Enqueue(ctx, i, recipes.ItemOptions{ID: fmt.Sprint(i)}); err == nil || ctx.Err() != nil {
					break
				}
			}
		}
		for wait.Sleep(ctx, time.Second) {
			if i, err := q.Info(ctx); err == nil && i.Ready+i.Delayed+i.Taken == 0 {
				break
			}
		}
		if ctx.Err() != nil {
			t.Error("items are left after an hour")
		}
		cancel()
		v.Heal()
		wg.Wait()
		if len(got) != items {
			t.Errorf("%d of %d items came", len(got), items)
		}
	})
}

func TestMaxDead(t *testing.T) {
	t.Parallel()
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		h := serve(t, v.Recipes, 10)
		defer h.stop()
		q := recipes.NewQueue[int](v, "jobs")
		if _, err := q.EnqueueAll(t.Context(), []int{1, 2, 3}); err != nil {
			t.Fatal(err)
		}
		if code, text := h.request("POST", "/v1/queues/jobs/consumers?max_dead=-1"); code != 400 {
			t.Errorf("a negative bound: %d %s", code, text)
		}
		c := h.acquire("/v1/queues/jobs/consumers?max_dead=1")
		for range 3 {
			h.request("POST", "/v1/holds/"+c.await("item").Hold+"/rejected?why=no")
		}
		time.Sleep(time.Second)
		if i, err := q.Info(t.Context()); i.Dead != 1 || i.Dropped != 2 {
			t.Errorf("%+v, %v", i, err)
		}
	})
}
