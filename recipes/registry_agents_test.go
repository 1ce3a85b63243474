package recipes_test

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/recipes"
)

// An instance without an address is listed, but never picked.
func TestNoAddr(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, _ := w.process(recipes.Options{})
		agent := mail("agent")
		agent.Addr, agent.Weight = recipes.NoAddr, recipes.MaxWeight
		must(c.Register(w.ctx, agent))
		s := c.Service("mail")
		if list, _ := s.List(); len(list) != 1 || list[0].Serves() || list[0].NotServing {
			t.Errorf("alone: %+v", list)
		}
		if _, err := s.RoundTripper().RoundTrip(must(http.NewRequestWithContext(w.ctx, "GET", "http://mail/", nil))); !errors.Is(err, recipes.ErrNoInstance) {
			t.Errorf("a request to nobody: %v", err)
		}
		must(c.Register(w.ctx, mail("b")))
		synctest.Wait()
		for _, p := range []recipes.Policy{recipes.RoundRobin, recipes.Random, recipes.Weighted, recipes.LeastLoaded} {
			for range 100 {
				if in := must(s.Pick(p)); in.ID != "b" {
					t.Fatalf("policy %d picked %s at %s", p, in.ID, in.Addr)
				}
			}
		}
		if info := must(s.Info(w.ctx)); len(info.Instances) != 2 || info.Serving() != 1 {
			t.Errorf("%d of %d serve", info.Serving(), len(info.Instances))
		}
		forgotten := mail("c")
		forgotten.Addr = ""
		if _, err := c.Register(w.ctx, forgotten); !errors.Is(err, recipes.ErrInstance) || !strings.Contains(err.Error(), `"-" if nobody calls it`) {
			t.Errorf("without an address: %v", err)
		}
	})
}

// SetMetadata writes at most once a second. The last value wins, even across a lost lease, and other changes flush it
// immediately.
func TestSetMetadataIsPaced(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, _ := w.process(recipes.Options{})
		r := must(c.Register(w.ctx, mail("a")))
		var writes atomic.Int64
		ch := w.m.Client().Watch(w.ctx, mailKeys, clientv3.WithPrefix(), clientv3.WithFilterDelete())
		go func() {
			for range ch {
				writes.Add(1)
			}
		}()
		wantProgress := func(want string) {
			t.Helper()
			synctest.Wait()
			list, _ := c.Service("mail").List()
			if len(list) != 1 || list[0].Metadata["progress"] != want {
				t.Errorf("%+v, want progress %q", list, want)
			}
		}
		began := time.Now()
		for i := range 10_000 {
			if i == 5000 {
				must(w.m.Client().Revoke(w.ctx, w.leaseOf(mailKeys)))
			}
			check(t, r.SetMetadata("progress", fmt.Sprint(i)))
			time.Sleep(time.Millisecond)
		}
		// One write is the registration after the revocation.
		if n, maxWrites := writes.Load(), int64(time.Since(began)/time.Second)+2; n > maxWrites || n < maxWrites-4 {
			t.Errorf("%d writes in %v", n, time.Since(began))
		}
		time.Sleep(time.Second)
		wantProgress("9999")

		check(t, r.SetMetadata("progress", "x"))
		check(t, r.SetMetadata("progress", "y"))
		check(t, r.Update(w.ctx, weigh(2))) // flushes the metadata
		wantProgress("y")
		check(t, r.SetMetadata("progress", ""))
		check(t, r.Wait(w.ctx))
		wantProgress("")
		if _, ok := r.Instance().Metadata["progress"]; ok {
			t.Error("an empty value is kept")
		}
		for _, bad := range []string{"\xff", strings.Repeat("x", 40_000)} {
			if err := r.SetMetadata("progress", bad); !errors.Is(err, recipes.ErrInstance) {
				t.Errorf("%.10q: %v", bad, err)
			}
		}
		check(t, r.Close(w.ctx))
		check(t, r.SetMetadata("progress", "z")) // which nobody sees
		time.Sleep(2 * time.Second)
		if ks := keysUnder(t, w.m.Client(), mailKeys); len(ks) != 0 {
			t.Errorf("closed, and there: %v", ks)
		}
	})
}

// All processes agree on each key's owner, and few keys move when an instance leaves.
func TestAssignAgrees(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		a, _ := w.process(recipes.Options{})
		b, _ := w.process(recipes.Options{})
		var last *recipes.Registration
		for i := range 10 {
			in := mail(fmt.Sprint("m", i))
			in.Zone = fmt.Sprint("z", i%2)
			if i%3 == 0 {
				in.Addr = recipes.NoAddr
			}
			last = must(a.Register(w.ctx, in))
		}
		unhealthy := mail("sick")
		unhealthy.NotServing = true
		must(a.Register(w.ctx, unhealthy))
		one, two := a.Service("mail", recipes.ServiceOptions{Zone: "z0"}), b.Service("mail", recipes.ServiceOptions{Zone: "z1"})
		owners, count := map[string]string{}, map[string]int{}
		for i := range 1000 {
			key := fmt.Sprint("source-", i)
			x, y := must(one.Assign(key)), must(two.Assign(key))
			if x.ID != y.ID {
				t.Fatalf("%s is assigned to both %s and %s", key, x.ID, y.ID)
			}
			owners[key] = x.ID
			count[x.ID]++
		}
		for id, n := range count {
			if n < 50 || n > 170 || id == "sick" {
				t.Errorf("%s has %d keys of 1,000", id, n)
			}
		}
		if len(count) != 10 || owners["source-0"] != "m3" { // builds of different versions must agree
			t.Errorf("%d instances own keys; source-0 belongs to %s", len(count), owners["source-0"])
		}
		check(t, last.Close(w.ctx))
		synctest.Wait()
		for key, id := range owners {
			if now := must(two.Assign(key)).ID; (id != "m9" && now != id) || now == "m9" {
				t.Fatalf("m9 left, and %s moved from %s to %s", key, id, now)
			}
		}
		if _, err := a.Service("nobody").Assign("x"); !errors.Is(err, recipes.ErrNoInstance) {
			t.Errorf("without instances: %v", err)
		}
	})
}
