package api_test

import (
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/node/nodetest"
)

// Holders never exceed the semaphore's limit, and a dead holder's units go to the next waiter.
func TestSemaphoreOfCallers(t *testing.T) {
	t.Parallel()
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		h := serve(t, v.Recipes, 10)
		defer h.stop()
		const path = "/v1/semaphores/x"
		one, two := h.acquire(path+"?limit=3"), h.acquire(path+"?limit=3&weight=2")
		one.await("held")
		two.await("held")
		for query, want := range map[string]struct {
			status int
			has    string
		}{
			"?limit=3&wait=false": {409, "box1:4711"}, "": {400, "?limit= is missing"}, "?limit=0": {400, "at least 1"}, "?limit=": {400, "?limit="},
			"?limit=3&weight=4": {400, "limit"}, "?limit=3&part=1": {400, "unknown parameter"},
		} {
			c := h.acquire(path + query)
			if e := <-c.lines; c.status != want.status || !strings.Contains(e.What+e.Why, want.has) || e.Do == "" {
				t.Errorf("POST %s: %d %+v", query, c.status, e)
			}
		}
		next := h.acquire(path + "?limit=3")
		next.await("waiting")
		began := time.Now()
		one.close()
		next.await("held")
		if time.Since(began) > 100*time.Millisecond {
			t.Errorf("the next has it after %v", time.Since(began))
		}
	})
}
