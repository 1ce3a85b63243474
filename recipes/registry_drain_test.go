package recipes_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/wiring"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

// A drained instance does not serve for a moment after its restart, whatever it is called then.
func TestDrainSurvivesRestart(t *testing.T) {
	for name, tt := range map[string]struct {
		id, drainAs, nextAddr string
		opt                   recipes.RegisterOptions
	}{
		"by ID":               {id: "a", nextAddr: "elsewhere:80"},
		"by address":          {drainAs: "a:80", nextAddr: "a:80"},
		"by a random ID":      {nextAddr: "a:80"},
		"by a distinct ID":    {id: "b", drainAs: "b-n1", nextAddr: "a:81", opt: recipes.RegisterOptions{Distinct: true}},
		"by a node's address": {id: "a", drainAs: "a:80", nextAddr: "80"},
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T, w *world) {
				web := w.any.Service("web")
				w.registerOn("n2", recipes.Instance{ID: "b", Addr: "b:80"})
				before := w.registerOn("n1", recipes.Instance{ID: tt.id, Addr: "a:80"}, tt.opt)
				time.Sleep(time.Second)
				if tt.drainAs == "" {
					tt.drainAs = before.Instance().ID
				}
				check(t, web.Drain(w.ctx, tt.drainAs))
				if got := pickedIDs(web); got != "b" {
					t.Errorf("picked %q when Drain returned", got)
				}
				check(t, before.Close(w.ctx))
				check(t, web.Drain(w.ctx, tt.drainAs)) // again, while it does not run

				// The process starts without a quorum, and its orders arrive later than its lease.
				c, f := w.process(wiring.With(recipes.Options{}, wiring.Node{ID: "n1", Address: func(context.Context) (string, error) { return "moved", nil }}))
				f.set(func(f *faults) { f.cut = true })
				ctx, stop := context.WithCancel(w.ctx)
				defer stop()
				writes := w.m.Client().Watch(ctx, "/quorate/v1/svc/web/", clientv3.WithPrefix())
				tt.opt.NoWait = true
				after := must(c.Register(w.ctx, recipes.Instance{Service: "web", ID: tt.id, Addr: tt.nextAddr}, tt.opt))
				time.Sleep(5 * time.Second)
				f.heal()
				f.set(func(f *faults) { f.failing = func(key string) bool { return strings.Contains(key, "/drained/") } })
				time.Sleep(5 * time.Second)
				f.heal()
				check(t, after.Wait(w.ctx))
				if first := string((<-writes).Events[0].Kv.Value); !strings.Contains(first, `"not_serving":true`) {
					t.Errorf("after its restart it is registered as %s", first)
				}
				after.SetServing(true)
				wantPicked(t, web, "b")
				if all := must(w.any.Services(w.ctx)); len(all) != 1 {
					t.Errorf("services: %v", all)
				}

				check(t, web.Undrain(w.ctx, after.Instance().ID))
				if got, left := pickedIDs(web), must(web.Drained(w.ctx)); len(strings.Fields(got)) != 2 || len(left) > 0 {
					t.Errorf("when Undrain returned, %q were picked, and %q drained", got, left)
				}
			})
		})
	}
}

// An order spares a machine that inherits the address, or has the same name, and other services.
func TestDrainSparesOthers(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		web, distinct := w.any.Service("web"), recipes.RegisterOptions{Distinct: true}
		a := w.registerOn("n1", recipes.Instance{ID: "pi", Addr: "a:80"}, distinct)
		for _, name := range []string{"pi", "a:80"} {
			check(t, web.Drain(w.ctx, name, recipes.DrainOptions{Force: true}))
		}
		check(t, a.Close(w.ctx))
		w.registerOn("n2", recipes.Instance{ID: "pi", Addr: "a:80"}, distinct)
		w.registerOn("n1", recipes.Instance{ID: "sibling", Addr: "a:81"})
		wantPicked(t, web, "pi sibling")
		must(w.any.Register(w.ctx, recipes.Instance{Service: "webb", ID: "pi", Addr: "a:80"}))
		wantPicked(t, w.any.Service("webb"), "pi")
	})
}

func TestDrainSparesInstanceAtSameAddress(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		web := w.any.Service("web")
		drained, spared := w.registerOn("n1", recipes.Instance{Addr: "a:80"}), w.registerOn("n1", recipes.Instance{Addr: "a:80"})
		if err := web.Drain(w.ctx, drained.Instance().ID); !errors.Is(err, recipes.ErrInstance) {
			t.Errorf("a drain that would end with the process: got %v, want ErrInstance", err)
		}
		check(t, web.Drain(w.ctx, drained.Instance().ID, recipes.DrainOptions{Force: true}))
		time.Sleep(time.Second)
		wantPicked(t, web, spared.Instance().ID)

		w.registerOn("n1", recipes.Instance{ID: "provisioners", Addr: "a:80"}) // has the form of a random ID
		check(t, web.Drain(w.ctx, "provisioners"))
	})
}

// A client node has another ID after each start.
func TestDrainSurvivesRestartOfClientNode(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		start := func(node, id, addr string) *recipes.Registration {
			c, _ := w.process(wiring.With(recipes.Options{}, wiring.Node{ID: node, TransientID: true}))
			return must(c.Register(w.ctx, recipes.Instance{Service: "web", ID: id, Addr: addr}))
		}
		web, before := w.any.Service("web"), start("n1", "", "a:80")
		start("n2", "b", "b:80")
		check(t, web.Drain(w.ctx, "a:80"))
		check(t, before.Close(w.ctx))
		start("n3", "", "a:80")
		wantPicked(t, web, "b")
	})
}

func TestDrainRefusals(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		web := w.any.Service("web")
		refused := func(err error, why string) {
			t.Helper()
			if left := must(web.Drained(w.ctx)); !errors.Is(err, recipes.ErrInstance) || !strings.Contains(err.Error(), why) || len(left) > 0 {
				t.Errorf("want %q and no order; got %v and %q", why, err, left)
			}
		}
		w.registerOn("n1", recipes.Instance{ID: "a", Addr: "a:80"})
		w.registerOn("n2", recipes.Instance{ID: "agent", Addr: recipes.NoAddr})
		refused(web.Drain(w.ctx, "a"), "no other instance serves")
		refused(web.Drain(w.ctx, "typo"), "no instance")
		refused(web.Drain(w.ctx, recipes.NoAddr), "no instance")
		refused(web.Undrain(w.ctx, "typo"), "no instance")
		check(t, web.Undrain(w.ctx, "a"))

		must(w.m.Client().Put(w.ctx, "/quorate/v1/svc/web/1.1", `{"addr":"old:80","id":"old","v":1}`)) // it follows no orders
		refused(web.Drain(w.ctx, "old"), "the order is withdrawn")
		ctx, cancel := context.WithTimeout(w.ctx, time.Second)
		defer cancel()
		refused(web.Drain(ctx, "old"), "the order is withdrawn")
	})
}

// Of two operators who each drain one of the last two instances, one is refused.
func TestConcurrentDrainsLeaveOne(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		ids := []string{"a", "b"}
		for _, id := range ids {
			w.registerOn(id, recipes.Instance{ID: id, Addr: id + ":80"})
		}
		var operators sync.WaitGroup
		for _, id := range ids {
			c, f := w.process(recipes.Options{})
			f.set(func(f *faults) { f.hangWrites = true })
			time.AfterFunc(time.Second, f.heal) // both have read by then
			operators.Go(func() { c.Service("web").Drain(w.ctx, id) })
		}
		operators.Wait()
		if info := must(w.any.Service("web").Info(w.ctx)); info.Serving() != 1 {
			t.Errorf("%+v", info.Instances)
		}
	})
}

func TestDrainMovesKeys(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		for _, id := range []string{"a", "b"} {
			me := w.registerOn(id, recipes.Instance{ID: id, Addr: recipes.NoAddr, EvenShares: true})
			go me.RunAssigned(w.ctx, slices.Values(numberedKeys(6)), workUntilCancelled)
		}
		web := w.any.Service("web")
		check(t, web.Drain(w.ctx, "a"))
		time.Sleep(time.Second)
		if all := must(web.Assignments(w.ctx)); len(all) != 6 || slices.ContainsFunc(all, func(a recipes.Assignment) bool { return a.Instance != "b" }) {
			t.Errorf("%+v", all)
		}
		if err := web.Drain(w.ctx, "b"); !errors.Is(err, recipes.ErrInstance) {
			t.Errorf("the last worker: %v", err)
		}
	})
}

// An application has orders of its own.
func TestDrainInApplication(t *testing.T) {
	ctx, n := t.Context(), nodetest.New(t, node.Config{Apps: []node.App{{Name: "shop"}}})
	app := must(node.Dial(ctx, n.AppSocket("shop")))
	defer app.Close(context.Background())
	in := recipes.Instance{Service: "web", ID: "a", Addr: "a:80"}
	inside, outside := must(app.Register(ctx, in)), must(n.Register(ctx, in))
	check(t, app.Service("web").Drain(ctx, "a", recipes.DrainOptions{Force: true}))
	if inside.Instance().Serves() || !outside.Instance().Serves() {
		t.Errorf("in the application: %+v; outside: %+v", inside.Instance(), outside.Instance())
	}
}
