package api_test

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

// TestHolds checks the lines that a caller reads while it waits, holds, loses and releases.
func TestHolds(t *testing.T) {
	t.Parallel()
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		h := serve(t, v.Recipes, 3)
		defer h.stop()
		a := h.acquire("/v1/locks/x")
		held := a.await("held")
		if !a.holds() || held.Fence == 0 || held.Until-held.From > 9 || held.Until-held.From < 5 {
			t.Errorf("held: %+v", held)
		}
		b := h.acquire("/v1/locks/x")
		b.await("waiting")
		v.Elapse(time.Minute)
		if !a.holds() || b.holds() {
			t.Errorf("after a minute a holds: %v, b: %v", a.holds(), b.holds())
		}
		if code, text := h.request("GET", "/v1/locks/x"); code != 200 || strings.Count(text, "box1:4711") != 2 {
			t.Errorf("the lock is shown as %d %s", code, text)
		}
		if code, text := h.request("GET", "/v1/holds/"+held.Hold); code != 200 || !strings.Contains(text, fmt.Sprintf(`{"fence":%d,"seconds":`, held.Fence)) {
			t.Errorf("GET of the hold: %d %s", code, text)
		}

		full := h.acquire("/v1/elections/vip?value=box1")
		full.await("held")
		more := h.acquire("/v1/locks/y")
		if e := <-more.lines; more.status != http.StatusServiceUnavailable || e.Code != "holds" {
			t.Errorf("over capacity: %d %+v", more.status, e)
		}
		full.conn.Close()

		if code, text := h.request("DELETE", "/v1/holds/"+held.Hold); code != 204 {
			t.Errorf("DELETE: %d %s", code, text)
		}
		for range a.lines { // the response ends
		}
		next := b.await("held")
		if next.Fence <= held.Fence {
			t.Errorf("fence %d after %d", next.Fence, held.Fence)
		}
		for _, m := range []string{"GET", "DELETE"} {
			if code, text := h.request(m, "/v1/holds/"+held.Hold); code != 410 || !strings.Contains(text, `"code": "lost"`) {
				t.Errorf("%s of a former hold: %d %s", m, code, text)
			}
		}

		if err := v.Recipes().Mutex("x").Break(t.Context(), next.Fence); err != nil {
			t.Error(err)
		}
		if e := b.await("lost"); e.Code != "lost" || e.Do == "" || e.Why == "" {
			t.Errorf("after a break: %+v", e)
		}
		v.LoseLeader(time.Minute)
		c := h.acquire("/v1/locks/z?wait=false")
		v.Elapse(20 * time.Second)
		if e := <-c.lines; c.status != 503 || e.Code != "no-answer" {
			t.Errorf("without a majority: %d %+v", c.status, e)
		}
	})
}

// A DELETE returns only when the next caller can acquire the lock.
func TestReleaseIsConfirmed(t *testing.T) {
	t.Parallel()
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		h := serve(t, v.Recipes, 10)
		defer h.stop()
		for _, path := range []string{"/v1/locks/x", "/v1/elections/x"} {
			held := h.acquire(path).await("held")
			v.LoseLeader(time.Minute)
			if code, text := h.request("DELETE", "/v1/holds/"+held.Hold); code == 204 {
				t.Errorf("%s was released without a majority: %d %s", path, code, text)
			}
			v.Elapse(2 * time.Minute)
		}
	})
}

// A request that does not fit the kind of its hold is rejected with advice for that kind.
func TestHoldsOfOtherKinds(t *testing.T) {
	t.Parallel()
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		h := serve(t, v.Recipes, 10)
		defer h.stop()
		if _, err := recipes.NewQueue[int](v, "jobs").Enqueue(t.Context(), 1); err != nil {
			t.Fatal(err)
		}
		lock, item := h.acquire("/v1/locks/x").await("held").Hold, h.acquire("/v1/queues/jobs/consumers").await("item").Hold
		_, line, end := h.requestWithBody("POST", "/v1/services/web", `{"addr": "-"}`)
		defer end()
		var listed responseLine
		if err := json.Unmarshal([]byte(line), &listed); err != nil {
			t.Fatalf("%s: %v", line, err)
		}
		for _, c := range [][3]string{
			{"POST", lock + "/done", "the hold is a lock"}, {"PATCH", lock, "the hold is a lock"},
			{"DELETE", item, "the hold is an item"}, {"PATCH", item, "the hold is an item"},
			{"POST", listed.Hold + "/done", "the hold is an instance"}, {"PUT", listed.Hold + "/settings/x", "the hold is an instance"},
		} {
			body := map[string]string{"PATCH": "{}", "PUT": "1"}[c[0]]
			if code, text, _ := h.requestWithBody(c[0], "/v1/holds/"+c[1], body); code != 400 ||
				!strings.Contains(text, c[2]) || !strings.Contains(text, `"do": "`) {
				t.Errorf("%s %s: %d %s", c[0], c[1], code, text)
			}
		}
	})
}

// Invalid parameters are rejected, and each error says what to do.
func TestHoldsRefuse(t *testing.T) {
	t.Parallel()
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		h := serve(t, v.Recipes, 100)
		defer h.stop()
		held := h.acquire("/v1/locks/held")
		held.await("held")
		for path, want := range map[string]struct {
			status int
			has    string
		}{
			"/v1/locks/held?wait=false":                           {409, "box1:4711"},
			"/v1/locks/held?wait=false&shared=true":               {409, "box1:4711"},
			"/v1/locks/held?wait=100ms":                           {409, "another client holds it"},
			"/v1/locks/held?wait=":                                {400, "?wait= is not valid"},
			"/v1/locks/held?wait=-1s":                             {400, "longer than 0"},
			"/v1/locks/held?wait=1":                               {400, "write 1s"},
			"/v1/locks/held?wait=false&wait=true":                 {400, "twice"},
			"/v1/locks/held?shared=maybe":                         {400, "?shared=maybe"},
			"/v1/locks/held?try=true":                             {400, "unknown parameter"},
			"/v1/locks/held?%zz":                                  {400, "string is invalid"},
			"/v1/locks/":                                          {400, "the name is empty"},
			"/v1/locks/a/b":                                       {404, "one path segment"},
			"/v1/locks/" + strings.Repeat("x", 256):               {400, "256 bytes long"},
			"/v1/elections/vip?value=":                            {400, "an unset variable"},
			"/v1/elections/vip?wait=false":                        {400, "unknown parameter"},
			"/v1/elections/vip?priority=high":                     {400, "?priority=high"},
			"/v1/elections/" + strings.Repeat("x", 256):           {400, "256 bytes long"},
			"/v1/elections/v?value=" + strings.Repeat("x", 3<<10): {200, ""},
			"/v1/holds/x":                                         {404, "no route for POST /v1/holds/x"},
		} {
			c := h.acquire(path)
			e := <-c.lines
			if c.status != want.status || !strings.Contains(e.What+" "+e.Why, want.has) || (c.status != 200 && e.Do == "") {
				t.Errorf("POST %s: %d %+v", path, c.status, e)
			}
			c.conn.Close()
		}
		for body, want := range map[string]int{`{"wait": false}`: 400, "{}": 200, "null\n": 200} {
			conn := h.dial()
			go fmt.Fprintf(conn, "POST /v1/locks/with-body HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n%s", len(body), body)
			if r, err := http.ReadResponse(bufio.NewReader(conn), nil); err != nil || r.StatusCode != want {
				t.Errorf("with body %s: %+v, %v", body, r, err)
			}
			conn.Close()
			v.Elapse(10 * time.Millisecond)
		}
		late := h.acquire("/v1/locks/held?wait=3s") // after the first line a refusal is a line
		if e := late.await("lost"); e.Code != "locked" || !strings.Contains(e.Why, "box1:4711") {
			t.Errorf("after three seconds: %+v", e)
		}
	})
}

// A closed connection releases its hold, also if the caller sent extra bytes or never read.
func TestDeadCallersHoldNothing(t *testing.T) {
	t.Parallel()
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		h := serve(t, v.Recipes, 100)
		defer h.stop()
		for what, more := range map[string]string{"killed": "", "a byte too many": "G", "reads nothing": "-"} {
			conn := h.dial()
			fmt.Fprintf(conn, "POST /v1/locks/x HTTP/1.1\r\nHost: localhost\r\n\r\n")
			if more != "-" {
				if more != "" {
					go conn.Write([]byte(more))
				}
				go io.Copy(io.Discard, conn)
			}
			v.Elapse(3 * time.Second)
			next := h.acquire("/v1/locks/x")
			next.await("waiting")
			start := time.Now()
			conn.Close()
			next.await("held")
			if took := time.Since(start); took > 2100*time.Millisecond || (more == "" && took > 10*time.Millisecond) {
				t.Errorf("%s: the next has it after %v", what, took)
			}
			next.conn.Close()
			v.Elapse(time.Second)
		}
	})
}

// A paused or hung caller keeps its hold until the deadline that it was sent, even while the node closes. A break
// revokes the hold immediately.
func TestSlowReader(t *testing.T) {
	t.Parallel()
	nodetest.Virtual(t, 10, func(t *testing.T, v *nodetest.VirtualNode) {
		one, other := serve(t, func() *recipes.Client { return v.Process("one").Recipes() }, 10), serve(t, v.Recipes, 10)
		defer other.stop()
		defer one.stop()
		c := one.acquireSlowly("/v1/locks/x", 2*time.Minute)
		defer c.close()
		c.await("held")
		v.Elapse(time.Duration(v.Rand().Int64N(int64(4 * time.Second)))) // a line may be under way
		next := other.acquire("/v1/locks/x")
		next.await("waiting")
		if v.Seed() == 1 {
			if err := v.Recipes().Mutex("x").Break(t.Context(), c.last.Fence); err != nil {
				t.Error(err)
			}
			start := time.Now()
			next.await("held")
			if time.Since(start) > time.Second {
				t.Errorf("after a break the next has it after %v", time.Since(start))
			}
			return
		}
		closed := make(chan struct{})
		go func() {
			defer close(closed)
			v.Process("one").Recipes().Close(context.Background())
		}()
		next.await("held")
		if now, _ := one.uptime(); c.holds() {
			t.Errorf("at %v the next has it, and the first was told that it has it until %v", now.Seconds(), c.last.Until)
		}
		<-closed
	})
}

// Despite lease, leader and node faults, no two callers believe that they hold the lock at once, even if they read
// late.
func TestOneHolder(t *testing.T) {
	t.Parallel()
	nodetest.Virtual(t, testenv.Cases(40), func(t *testing.T, v *nodetest.VirtualNode) {
		v.Faults()
		path := []string{"/v1/locks/x", "/v1/elections/x"}[v.Seed()%2]
		w := &lockCallers{}
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
		defer cancel()
		var wg sync.WaitGroup
		for i := range 3 {
			name := fmt.Sprint("box", i)
			h := serve(t, func() *recipes.Client { return v.Process(name).Recipes() }, 10)
			defer h.stop()
			rng := rand.New(rand.NewPCG(uint64(v.Seed()), uint64(i)))
			upTo := func(d time.Duration) time.Duration { return time.Duration(rng.Int64N(int64(d))) }
			holdTimes := make([]time.Duration, 100)
			pauses := make([]time.Duration, 100)
			uptimes := make([]time.Duration, 100)
			for i := range holdTimes {
				holdTimes[i], uptimes[i] = upTo(20*time.Second), upTo(time.Minute)
				if rng.IntN(4) == 0 {
					pauses[i] = upTo(30 * time.Second)
				}
			}
			wg.Go(func() { // callers come and go
				for n := 0; ctx.Err() == nil; n++ {
					c := h.acquireSlowly(path, pauses[n%len(pauses)])
					w.add(c)
					wait.Sleep(ctx, holdTimes[n%len(holdTimes)])
					c.close()
				}
			})
			wg.Go(func() { // the node is closed or killed, and started again
				for n := 0; wait.Sleep(ctx, uptimes[n%len(uptimes)]); n++ {
					p := v.Process(name)
					if n%2 == 0 {
						closing, done := context.WithTimeout(ctx, 10*time.Second)
						p.Recipes().Close(closing)
						done()
					}
					p.Crash()
				}
			})
		}
		for wait.Sleep(ctx, 25*time.Millisecond) {
			if who := w.holders(); len(who) > 1 {
				t.Errorf("two hold it: %+v", who)
				cancel()
			}
		}
		v.Heal()
		wg.Wait()
		if w.held == 0 {
			t.Error("nobody ever held it")
		}
	})
}

// lockCallers are callers of one lock.
type lockCallers struct {
	mu   sync.Mutex
	all  []*caller
	held int
}

func (w *lockCallers) add(c *caller) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.all = append(w.all, c)
}

func (w *lockCallers) holders() (who []responseLine) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, c := range w.all {
		if last, valid := c.hold(); valid {
			who = append(who, last)
		}
	}
	w.held += len(who)
	return who
}
