package recipes_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate/quorate/recipes"
)

// An instance is not picked before its first successful probe, or while probes fail or time out. SetServing is
// independent of that.
func TestCheck(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, _ := w.process(recipes.Options{})
		var hangs, fails atomic.Bool
		hangs.Store(true)
		r := must(c.Register(w.ctx, mail("a"), recipes.RegisterOptions{Check: &recipes.Check{Probe: func(ctx context.Context) error {
			if hangs.Load() {
				<-ctx.Done()
			} else if fails.Load() {
				return errors.New("ill")
			}
			return nil
		}}}))
		s := c.Service("mail")
		expect := func(what string, serving bool) {
			t.Helper()
			synctest.Wait()
			if list, _ := s.List(); len(list) != 1 || list[0].NotServing == serving || r.Instance().NotServing == serving {
				t.Errorf("%s: %+v", what, list)
			}
		}
		expect("before the first probe has answered", false)
		hangs.Store(false)
		time.Sleep(3 * time.Second)
		expect("well", true)
		fails.Store(true)
		time.Sleep(9 * time.Second)
		expect("failing", false)
		fails.Store(false)
		time.Sleep(3 * time.Second)
		expect("well again", true)
		hangs.Store(true)
		time.Sleep(9 * time.Second)
		expect("two probes without an answer", true)
		time.Sleep(2 * time.Second)
		expect("three", false)
		hangs.Store(false)
		time.Sleep(3 * time.Second)
		expect("answering again", true)
		r.SetServing(false)
		expect("taken out by hand", false)
		time.Sleep(time.Minute)
		expect("taken out by hand and well", false)
		r.SetServing(true)
		expect("back", true)
	})
}

// A probe that ignores its context and hangs counts as failed.
func TestCheckThatHangs(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, _ := w.process(recipes.Options{})
		var probes atomic.Int32
		hang := make(chan struct{})
		r := must(c.Register(w.ctx, mail("a"), recipes.RegisterOptions{Check: &recipes.Check{Probe: func(context.Context) error {
			if probes.Add(1) == 2 {
				<-hang
			}
			return nil
		}}}))
		time.Sleep(time.Second)
		if r.Instance().NotServing {
			t.Error("a healthy instance is not serving")
		}
		time.Sleep(10 * time.Second)
		if !r.Instance().NotServing {
			t.Error("still serving after three probes timed out")
		}
		if n := probes.Load(); n != 2 {
			t.Errorf("%d probes, want no new one while one hangs", n)
		}
		close(hang)
		time.Sleep(3 * time.Second)
		if r.Instance().NotServing {
			t.Error("a recovered instance is not serving")
		}
	})
}

func TestProbes(t *testing.T) {
	var status atomic.Int32
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Location", "/")
		w.WriteHeader(int(status.Load()))
	}))
	defer s.Close()
	addr := s.Listener.Addr().String()
	for _, x := range []struct {
		name   string
		probe  func(context.Context) error
		status int32
		ok     bool
	}{
		{"TCP", recipes.ProbeTCP(addr), 200, true},
		{"TCP, nobody there", recipes.ProbeTCP(refusingAddr(t)), 200, false},
		{"HTTP", recipes.ProbeHTTP(s.URL), 204, true},
		{"HTTP, failing", recipes.ProbeHTTP(s.URL), 503, false},
		{"HTTP, redirected", recipes.ProbeHTTP(s.URL), 302, false},
		{"HTTP, nobody there", recipes.ProbeHTTP("http://" + refusingAddr(t)), 200, false},
		{"HTTP, no URL", recipes.ProbeHTTP("\x00"), 200, false},
	} {
		status.Store(x.status)
		if err := x.probe(t.Context()); (err == nil) != x.ok {
			t.Errorf("%s: %v", x.name, err)
		}
	}
}
