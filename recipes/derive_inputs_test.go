package recipes_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/observe"
	"github.com/quorate/quorate/internal/wiring"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/setting"
)

// every calls f in a goroutine, with pauses of d, until stop is called.
func every(d time.Duration, f func()) (stop func()) {
	stopped, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		for {
			select {
			case <-time.After(d):
				f()
			case <-stopped:
				return
			}
		}
	}()
	return func() { close(stopped); <-done }
}

func slowly(compute func(*recipes.Tx) (string, error)) func(*recipes.Tx) (string, error) {
	return func(tx *recipes.Tx) (string, error) { time.Sleep(20 * time.Millisecond); return compute(tx) }
}

func TestDeriveIgnoresABusyCacheOfOthers(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		sessions := v.Recipes().Keys("sessions/")
		defer every(10*time.Millisecond, func() { sessions.Get("sessions/a") })()
		defer every(300*time.Millisecond, func() { must(v.Server().Put(t.Context(), "sessions/a", "x")) })()
		o := deriveOutput(t, v, slowly(firewallOf(v)))
		defer o.stop()
		if time.Sleep(time.Minute); o.computed.Load() > 3 {
			t.Errorf("%d runs in a minute without a change of an input", o.computed.Load())
		}
	})
}

func TestDeriveIgnoresAnUnloadedCacheOfOthers(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		allow(t, w.any, "a", "1")
		c, f := w.process(recipes.Options{})
		f.set(func(f *faults) { f.failing = func(key string) bool { return strings.HasPrefix(key, "sessions/") } })
		o := deriveOutput(t, c, slowly(firewallOf(c)))
		defer o.stop()
		sessions := c.Keys("sessions/")
		defer every(10*time.Millisecond, func() { sessions.Get("sessions/a") })()
		o.wantAfter(5*time.Second, "1", 1)
		allow(t, w.any, "a", "")
		o.wantAfter(2*time.Minute, "", 2)
	})
}

// A machine boots with the rows of last week, and its member needs three seconds to catch up.
func TestDeriveStartsWithCurrentRows(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		allow(t, w.any, "a", "revoked")
		old := must(w.m.Client().Get(w.ctx, "x")).Header.Revision
		allow(t, w.any, "a", "1")
		c, f := w.process(recipes.Options{})
		f.set(func(f *faults) {
			f.noReads, f.stale = true, func(r *pb.RangeRequest) *pb.RangeResponse {
				if r.Revision != 0 {
					return nil
				}
				return &pb.RangeResponse{Header: &pb.ResponseHeader{Revision: old}}
			}
		})
		o := deriveOutput(t, c, firewallOf(c))
		defer o.stop()
		o.wantAfter(3*time.Second, "nothing", 0)
		f.heal()
		o.wantAfter(10*time.Second, "1", 1)
	})
}

func TestDeriveKeepsASecret(t *testing.T) {
	for _, mistake := range []string{"compute fails", "compute panics", "apply fails", "apply panics", "apply writes"} {
		nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
			var log strings.Builder
			m := new(observe.Meter)
			p := v.Process("box", wiring.With(recipes.Options{Logger: slog.New(slog.NewTextHandler(&log, nil))}, wiring.Node{Meter: m}))
			key := setting.New(p, "key", "")
			noError(t, key.MarkSecret(t.Context(), true))
			must(key.Set(t.Context(), "hunter2"))
			quote := func(step, secret string) error {
				switch mistake {
				case step + " fails":
					return errors.New("bad option: " + secret)
				case step + " panics":
					panic("bad option: " + secret)
				case step + " writes": // Quorate's own error quotes it
					return recipes.Transact(p.Context(), p, func(tx *recipes.Tx) error { recipes.NewTable[int](p, secret+"!").Put(tx, "k", 1); return nil })
				}
				return nil
			}
			var running sync.WaitGroup
			ctx, stop := context.WithCancel(t.Context())
			defer stop()
			running.Go(func() {
				_ = recipes.Derive(ctx, p, "dnsmasq", func(*recipes.Tx) (string, error) { return key.Load(), quote("compute", key.Load()) },
					func(_ context.Context, text string) error { return quote("apply", text) })
			})
			wantAlertsAfter(t, m, 10*time.Second, mistake, "key-failing")
			problems := m.Alerts()
			stop()
			running.Wait()
			if shown := fmt.Sprint(problems, log.String()); strings.Contains(shown, "hunter2") {
				t.Errorf("%s: the status and the log have %s", mistake, shown)
			}
		})
	}
}

// A transaction commits between the two reads of a run.
func TestDeriveReadsOneRevision(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		allow(t, v, "a", "1")
		revoke := sync.OnceFunc(func() {
			must(v.Server().Txn(t.Context()).Then(clientv3.OpDelete("rules/a"), clientv3.OpDelete("hosts/a")).Commit())
		})
		o := deriveOutput(t, v, func(tx *recipes.Tx) (string, error) {
			_, hasRule, _ := recipes.NewTable[string](v, "rules").Get(tx, "a")
			revoke()
			if _, hasHost, _ := recipes.NewTable[string](v, "hosts").Get(tx, "a"); hasRule != hasHost {
				return "DANGLING", nil
			}
			return fmt.Sprint(hasRule), nil
		})
		defer o.stop()
		o.wantAfter(time.Second, "false", 2)
	})
}

// rangeCounter counts the reads of single keys.
type rangeCounter struct {
	pb.KVClient
	reads *atomic.Int64
}

func (k rangeCounter) Range(ctx context.Context, in *pb.RangeRequest, o ...grpc.CallOption) (*pb.RangeResponse, error) {
	k.reads.Add(1)
	return k.KVClient.Range(ctx, in, o...)
}

// The table needs several scans. The function gets its rows backwards, and every other one is missing.
func TestDeriveReadsAheadOfManyGets(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		const keys = 1000
		var reads atomic.Int64
		seam := embed.Seam{KV: func(kv pb.KVClient) pb.KVClient { return rangeCounter{kv, &reads} }}
		c := must(recipes.New(w.m.NewClient(seam), recipes.Options{CloseEtcd: true}))
		defer c.Close(w.ctx)
		hosts, padding := recipes.NewTable[string](c, "hosts"), strings.Repeat("x", 3000)
		for i := 0; i < keys; i += 2 {
			must(w.m.Client().Put(w.ctx, fmt.Sprintf("hosts/%04d", i), fmt.Sprintf(`"%d%s"`, i, padding)))
		}
		o := deriveOutput(t, c, func(tx *recipes.Tx) (string, error) {
			rows := 0
			for i := keys; i >= 0; i-- {
				value, found, _ := hosts.Get(tx, fmt.Sprintf("%04d", i))
				if found && value == fmt.Sprint(i, padding) {
					rows++
				}
			}
			return fmt.Sprint(rows), nil
		})
		defer o.stop()
		o.wantAfter(time.Second, fmt.Sprint(keys/2), 1)
		if n := reads.Load(); n > keys/5 {
			t.Errorf("%d single reads", n)
		}
		must(w.m.Client().Put(w.ctx, "hosts/0001", `"1`+padding+`"`))
		o.wantAfter(time.Second, fmt.Sprint(keys/2+1), 2)
	})
}

func TestDeriveFollowsOnlyItsLists(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		o := deriveOutput(t, v, func(tx *recipes.Tx) (text string, err error) {
			for _, prefix := range []string{"d/", "b/x/", "b/"} {
				rows, _ := recipes.NewTable[int](v, "t").List(tx, recipes.ListOptions{Prefix: prefix})
				text += fmt.Sprint(len(rows))
			}
			return text, nil
		})
		defer o.stop()
		o.wantAfter(time.Second, "000", 1)
		for key, isRead := range map[string]bool{"a/1": false, "b/1": true, "b/x/1": true, "b/y": true, "b0": false, "c/1": false, "d/1": true, "e": false} {
			before := o.computed.Load()
			must(v.Server().Put(t.Context(), "t/"+key, "1"))
			time.Sleep(time.Second)
			if hasRun := o.computed.Load() > before; hasRun != isRead {
				t.Errorf("a put of %s has caused a run: %v", key, hasRun)
			}
		}
		o.wantAfter(0, "113", 5)
	})
}

// Its watches may lose a deletion, so Derive polls.
func TestDeriveOnOldEtcd(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		allow(t, w.any, "a", "1")
		c := w.plainClient(func(c *clientv3.Client) { c.Maintenance = reportedVersion{c.Maintenance, "3.5.17"} })
		o := deriveOutput(t, c, firewallOf(c))
		defer o.stop()
		o.wantAfter(time.Minute, "1", 1)
		allow(t, w.any, "a", "")
		o.wantAfter(2*time.Second, "", 2)
	})
}

func TestDeriveShowsRetryAfterOfCompute(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		p, m := alertingProcess(v)
		o := deriveOutput(t, p, func(*recipes.Tx) (string, error) { return "until noon", recipes.RetryAfter(time.Minute) })
		defer o.stop()
		o.wantAfter(10*time.Minute, "nothing", 0)
		wantAlertsAfter(t, m, 0, "without an output", "key-failing")
	})
}

func TestDeriveRefusesABadHandle(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		p, m := alertingProcess(v)
		for handle, read := range map[string]func(){
			"a service with a bad filter": func() { p.Recipes().Service("web", recipes.ServiceOptions{Match: "canary"}).List() },
			"a setting without a name":    func() { setting.New(p, "", "admin").Load() },
		} {
			o := deriveOutput(t, p, func(*recipes.Tx) (string, error) { read(); return "empty", nil })
			o.wantAfter(10*time.Second, "nothing", 0)
			wantAlertsAfter(t, m, 0, handle, "key-failing")
			_ = o.stop()
		}
	})
}

// As after an upgrade to a build that is stricter, no version is valid.
func TestDeriveAppliesNoDefaultForInvalidSetting(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		must(setting.New(v, "policy", 0).Set(t.Context(), 7))
		policy := setting.New(v, "policy", "accept")
		o := deriveOutput(t, v, func(*recipes.Tx) (string, error) { return policy.Load(), nil })
		defer o.stop()
		o.wantAfter(10*time.Second, "nothing", 0)
		must(policy.Set(t.Context(), "drop"))
		o.wantAfter(time.Second, "drop", 1)
	})
}

// The newest version is invalid for this build, and the search for the last valid one fails once.
func TestDeriveRepairsAProvisionalSetting(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		must(setting.New(w.any, "password", "").Set(w.ctx, "real"))
		must(setting.New(w.any, "password", 0).Set(w.ctx, 7))
		c, f := w.process(recipes.Options{})
		f.set(func(f *faults) { f.failing = func(key string) bool { return strings.Contains(key, "/was/") } })
		password := setting.New(c, "password", "admin")
		o := deriveOutput(t, c, func(*recipes.Tx) (string, error) { return password.Load(), nil })
		defer o.stop()
		time.Sleep(3 * time.Second)
		f.heal()
		o.wantAfter(10*time.Minute, "real", 1)
	})
}

// Their runs overlap, and one reads a setting of another client.
func TestDeriveTwiceInOneProcess(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		start := func(s *setting.Setting[string]) *output {
			return deriveOutput(t, v, slowly(func(*recipes.Tx) (string, error) { defer time.Sleep(20 * time.Millisecond); return s.Load(), nil }))
		}
		busy := setting.New(v.Process("other"), "busy", "0")
		first, second := start(busy), start(setting.New(v, "quiet", "0"))
		defer first.stop()
		defer second.stop()
		for i := range 5 {
			first.wantAfter(time.Second, fmt.Sprint(i), i+1)
			must(busy.Set(t.Context(), fmt.Sprint(i+1)))
		}
		if n := second.computed.Load(); n != 1 {
			t.Errorf("%d runs without a change of an input", n)
		}
	})
}
