package recipes_test

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/quorate/quorate/recipes"
)

// Assignments names the instance whose work runs, also if one process has several instances.
func TestAssignments(t *testing.T) {
	for _, even := range []bool{false, true} {
		inVirtualTime(t, func(t *testing.T, w *world) {
			const service = "site/cameras"
			d := newAssignmentLog(t)
			keys := []string{"", "größe\n%2F"}
			for i := range 12 {
				keys = append(keys, fmt.Sprint("camera/", i))
			}
			ctx, stop := context.WithCancel(w.ctx)
			var all sync.WaitGroup
			defer all.Wait()
			defer stop()
			one, _ := w.process(recipes.Options{Owner: "one"})
			two, _ := w.process(recipes.Options{Owner: "two"})
			processes := map[string]*recipes.Client{"a": one, "b": two, "c": two}
			for id, c := range processes {
				me := must(c.Register(ctx, recipes.Instance{Service: service, ID: id, Addr: recipes.NoAddr, EvenShares: even}))
				all.Go(func() {
					me.RunAssigned(ctx, slices.Values(keys), func(ctx context.Context, key string, _ *recipes.Held) error {
						defer d.begin(id, key)()
						<-ctx.Done()
						return nil
					})
				})
			}
			// These locks are not keys of the service.
			must(w.any.Mutex(service + "/migrate").Lock(ctx))
			must(one.Mutex(service + "2/camera/1").Lock(ctx))
			time.Sleep(5 * time.Second)

			list := must(w.any.Service(service).Assignments(ctx))
			got := map[string]string{}
			for i, a := range list {
				got[a.Key] = a.Instance
				if a.Owner != processes[a.Instance].Owner() || a.Fence == 0 || (i > 0 && list[i-1].Key >= a.Key) {
					t.Errorf("assignment %d is %+v", i, a)
				}
			}
			d.mu.Lock()
			defer d.mu.Unlock()
			if len(got) != len(keys) || !maps.Equal(got, d.now) {
				t.Errorf("even shares %t: got %q, but the work runs on %q", even, got, d.now)
			}
			if none := must(w.any.Service("site").Assignments(ctx)); len(none) != 0 {
				t.Errorf("another service has %+v", none)
			}
		})
	}
}
