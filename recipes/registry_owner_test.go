package recipes_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

func registerIn(p *nodetest.Process, in recipes.Instance) *recipes.Registration {
	in.Service = "web"
	return must(p.Recipes().Register(p.Context(), in))
}

func numberedKeys(n int) (keys []string) {
	for i := range n {
		keys = append(keys, fmt.Sprint("cam/", i))
	}
	return keys
}

func workUntilCancelled(ctx context.Context, _ string, _ *recipes.Held) error {
	<-ctx.Done()
	return nil
}

// Owner, Assign, ToOwner and Assignments agree with RunAssigned, whether or not the instances share a process.
func TestKeyOwner(t *testing.T) {
	for _, processes := range []int{3, 1} {
		nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
			keys := numberedKeys(40)
			finished, running := keys[:10], keys[10:]
			var worker sync.Map
			for i := range 3 {
				p, id := v.Process(fmt.Sprint("p", i%processes)), fmt.Sprint("box", i)
				me := registerIn(p, recipes.Instance{ID: id, Addr: id + ":80", EvenShares: true})
				go me.RunAssigned(p.Context(), slices.Values(keys), func(ctx context.Context, key string, _ *recipes.Held) error {
					if !slices.Contains(finished, key) {
						worker.Store(key, id)
						<-ctx.Done()
					}
					return nil
				})
			}
			web := v.Recipes().Service("web")
			checkOwners := func() {
				for _, a := range must(web.Assignments(t.Context())) {
					if want, _ := worker.Load(a.Key); a.Instance != want {
						t.Errorf("%s runs on %v; Assignments has %s", a.Key, want, a.Instance)
					}
				}
				for _, key := range running {
					want, _ := worker.Load(key)
					owner, assigned, addr := must(web.Owner(key)), must(web.Assign(key)), must(respondingAddr(web.ToOwner(t.Context(), key), web))
					if owner.ID != want || assigned.ID != want || addr != owner.Addr {
						t.Errorf("%s runs on %v; Owner %s, Assign %s, request %s", key, want, owner.ID, assigned.ID, addr)
					}
				}
			}
			v.Elapse(5 * time.Second)
			checkOwners()
			if processes > 1 {
				v.Process("p0").Crash()
				v.Elapse(recipes.DefaultTTL + 3*time.Second)
				checkOwners()
			}
			if in, err := web.Owner(finished[0]); !errors.Is(err, recipes.ErrNoInstance) {
				t.Errorf("a finished key has the owner %q: %v", in.ID, err)
			}
			began := time.Now()
			if _, err := respondingAddr(web.ToOwner(t.Context(), "unknown"), web); !errors.Is(err, recipes.ErrNoInstance) || time.Since(began) > 3*time.Second {
				t.Errorf("an unknown key, after %v: %v", time.Since(began), err)
			}
		})
	}
}

// While a key moves, its owner is the instance that still has the lock, and Assign names the one that serves.
func TestOwnerOfMovingKey(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		keys, release := numberedKeys(12), make(chan struct{})
		var first *recipes.Registration
		for _, id := range []string{"c", "a", "b"} {
			me := w.registerOn(id, recipes.Instance{ID: id, Addr: id + ":80", EvenShares: true})
			go me.RunAssigned(w.ctx, slices.Values(keys), func(ctx context.Context, _ string, _ *recipes.Held) error {
				<-ctx.Done()
				<-release
				return nil
			})
			if time.Sleep(time.Second); first == nil {
				first = me
				first.SetServing(false)
			}
		}
		web, predicted := w.any.Service("web"), map[string]string{}
		for _, key := range keys {
			predicted[key] = must(web.Assign(key)).ID
			if owner := must(web.Owner(key)); owner.ID != "c" {
				t.Errorf("%s is still held by c, but its owner is %s", key, owner.ID)
			}
		}
		close(release)
		time.Sleep(time.Second)
		for _, key := range keys {
			if owner := must(web.Owner(key)); owner.ID != predicted[key] {
				t.Errorf("%s went to %s, and Assign named %s", key, owner.ID, predicted[key])
			}
		}
	})
}

// A request that reaches a former owner is sent again with its body, but not forever, and after no other response.
func TestMisdirectedRequest(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		go w.registerOn("n1", recipes.Instance{Addr: "a:80"}).RunAssigned(w.ctx, slices.Values([]string{"k"}), workUntilCancelled)
		web := w.any.Service("web")
		post := func(body io.Reader, rejections, status int) (got, attempts int, err error) {
			base := roundTripFunc(func(r *http.Request) (*http.Response, error) {
				if sent := string(must(io.ReadAll(r.Body))); sent != "text" {
					t.Errorf("the body is %q", sent)
				}
				if attempts++; attempts <= rejections {
					return &http.Response{StatusCode: http.StatusMisdirectedRequest}, nil
				}
				return &http.Response{StatusCode: status}, nil
			})
			req := must(http.NewRequestWithContext(web.ToOwner(w.ctx, "k"), "POST", "http://web/", body))
			resp, err := web.RoundTripper(recipes.TransportOptions{Base: base}).RoundTrip(req)
			if err != nil {
				return 0, attempts, err
			}
			return resp.StatusCode, attempts, nil
		}
		if got, n, err := post(strings.NewReader("text"), 5, 500); got != 500 || n != 6 {
			t.Errorf("status %d after %d attempts: %v", got, n, err)
		}
		if got, n, err := post(io.MultiReader(strings.NewReader("text")), 5, 200); got != 421 || n != 1 {
			t.Errorf("with a body that cannot be read again: status %d after %d attempts: %v", got, n, err)
		}
		began := time.Now()
		if _, _, err := post(strings.NewReader("text"), 1000, 200); !errors.Is(err, recipes.ErrNoInstance) || time.Since(began) > 31*time.Second {
			t.Errorf("always misdirected, after %v: %v", time.Since(began), err)
		}
	})
}

// A request waits for the next owner, and does not go to the unready process at a crashed owner's address.
func TestRequestWaitsForNextOwner(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		key := slices.Values([]string{"k"})
		go w.registerOn("n1", recipes.Instance{ID: "a", Addr: "a:80"}).RunAssigned(w.ctx, key, workUntilCancelled)
		time.Sleep(time.Second)
		w.lastFaults.set(func(f *faults) { f.cut = true })
		w.registerOn("n1", recipes.Instance{ID: "restarted", Addr: "a:80", NotServing: true})
		go w.registerOn("n2", recipes.Instance{ID: "b", Addr: "b:80"}).RunAssigned(w.ctx, key, workUntilCancelled)
		web := w.any.Service("web")
		if addr, err := respondingAddr(web.ToOwner(w.ctx, "k"), web); addr != "b:80" {
			t.Errorf("the request reached %q: %v", addr, err)
		}
	})
}

// A lost lease is logged once, however many keys the instance has.
func TestLostLeaseOfManyKeys(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		var log bytes.Buffer
		c, _ := w.process(recipes.Options{Logger: slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))})
		me := must(c.Register(w.ctx, recipes.Instance{Service: "web", ID: "a", Addr: recipes.NoAddr}))
		go me.RunAssigned(w.ctx, slices.Values(numberedKeys(20)), workUntilCancelled)
		for range 2 {
			time.Sleep(5 * time.Second)
			must(w.m.Client().Revoke(w.ctx, w.leaseOf(keyOf(w, "web", "a"))))
		}
		time.Sleep(5 * time.Second)
		check(t, c.Close(w.ctx))
		if text := log.String(); strings.Count(text, "cam/") != 2 {
			t.Errorf("two leases were lost:\n%s", text)
		}
	})
}

// Work that ends in its turn hands the keys over one by one.
func TestPacedHandOver(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		keys := numberedKeys(20)
		var mu sync.Mutex
		var stops []time.Time
		poll := func(ctx context.Context, _ string) error {
			<-ctx.Done()
			mu.Lock()
			defer mu.Unlock()
			stops = append(stops, time.Now())
			return nil
		}
		for _, id := range []string{"a", "b"} {
			me, turn := registerIn(v.Process(id), recipes.Instance{ID: id, Addr: recipes.NoAddr, EvenShares: true}), time.Tick(time.Second)
			go me.RunAssigned(v.Process(id).Context(), slices.Values(keys), func(ctx context.Context, sensor string, h *recipes.Held) error {
				work, stop := context.WithCancel(h.Context(context.WithoutCancel(ctx))) // ends if the lock is lost
				defer stop()
				context.AfterFunc(ctx, func() {
					if errors.Is(context.Cause(ctx), recipes.ErrReleased) {
						select {
						case <-turn:
						case <-work.Done():
						}
					}
					stop()
				})
				return poll(work, sensor)
			})
			v.Elapse(15 * time.Second)
		}
		mu.Lock()
		defer mu.Unlock()
		if len(stops) != 10 || stops[9].Sub(stops[0]) < 7*time.Second {
			t.Errorf("the keys stopped at %v", stops)
		}
	})
}
