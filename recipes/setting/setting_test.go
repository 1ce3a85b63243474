package setting_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/setting"
)

func TestMain(m *testing.M) { testenv.Main(m) }

type limits struct {
	N  int
	By string
}

func (l limits) Validate() error {
	if l.N > 1000 {
		return errors.New("N is above 1000")
	}
	return nil
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func runVirtual(t *testing.T, f func(t *testing.T, v *nodetest.VirtualNode, ctx context.Context)) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
		defer cancel()
		f(t, v, ctx)
	})
}

// Updates by many processes under all faults: none is lost, none counts twice, versions have no
// gaps, and no reader ever goes back.
func TestUpdates(t *testing.T) {
	nodetest.Virtual(t, testenv.Cases(20), func(t *testing.T, v *nodetest.VirtualNode) {
		v.Faults()
		var mu sync.Mutex
		versions := map[int64]string{}
		confirmed, unknown := 0, 0
		var work, reading sync.WaitGroup
		rctx, stop := context.WithCancel(context.Background())
		for i := range 4 {
			p := v.Process(fmt.Sprint("p", i))
			s := setting.New(p, "limits/eu", limits{})
			reading.Go(func() {
				last := int64(-1)
				for cur := range s.Watch(rctx) {
					if cur.Number < last {
						t.Errorf("%s went back from %d to %d", p.Name(), last, cur.Number)
					}
					last = cur.Number
					if cur.Value.N != int(cur.Number) {
						t.Errorf("version %d has %+v", cur.Number, cur.Value)
					}
				}
			})
			work.Go(func() {
				for range 25 {
					ctx, cancel := context.WithTimeout(p.Context(), 20*time.Second)
					n, err := s.Update(ctx, func(c *limits) error { c.N++; c.By = p.Name(); return nil })
					cancel()
					mu.Lock()
					switch {
					case n != 0:
						if was := versions[n]; was != "" {
							t.Errorf("version %d is of %s and of %s", n, was, p.Name())
						}
						versions[n] = p.Name()
						confirmed++
					case errors.Is(err, recipes.ErrUnknownOutcome):
						unknown++
					}
					mu.Unlock()
					time.Sleep(10 * time.Millisecond)
				}
			})
		}
		work.Wait()
		v.Heal()
		time.Sleep(10 * time.Second)
		for i := range 4 {
			cur, err := setting.New(v.Process(fmt.Sprint("p", i)), "limits/eu", limits{}).Now()
			if err != nil || cur.Value.N < confirmed || cur.Value.N > confirmed+unknown || confirmed < 50 {
				t.Errorf("%+v, %v after %d updates and %d of unknown outcome", cur, err, confirmed, unknown)
			}
		}
		stop()
		reading.Wait()
		h, err := setting.New(v, "limits/eu", limits{}).History(t.Context())
		if err != nil || len(h) != 21 {
			t.Errorf("%d versions are kept: %v", len(h), err)
		}
		for i := 1; i < len(h); i++ {
			if h[i].Number != h[i-1].Number-1 {
				t.Errorf("history: %d after %d", h[i].Number, h[i-1].Number)
			}
		}
	})
}

// Load after Set is never older; deletion and roll-back are versions like any other.
func TestLoadAfterSet(t *testing.T) {
	runVirtual(t, func(t *testing.T, v *nodetest.VirtualNode, ctx context.Context) {
		s := setting.New(v, "limits/eu", limits{N: 7})
		if cur, err := s.Now(); cur.Value.N != 7 || cur.Number != 0 || err != nil {
			t.Errorf("at first: %+v, %v", cur, err)
		}
		for i := range 5 {
			if n := must(s.Set(ctx, limits{N: i})); n != int64(i+1) || s.Load().N != i {
				t.Errorf("version %d: %+v", n, s.Load())
			}
		}
		if n := must(s.Delete(ctx)); n != 6 || s.Load().N != 7 || !must(s.Now()).Deleted {
			t.Errorf("deleted by version %d: %+v", n, must(s.Now()))
		}
		if n := must(s.Rollback(ctx, 3)); n != 7 || s.Load().N != 2 {
			t.Errorf("rolled back by version %d: %+v", n, s.Load())
		}
		if _, err := s.Rollback(ctx, 100); !errors.Is(err, setting.ErrChanged) {
			t.Errorf("to a version that never was: %v", err)
		}
		if _, err := s.Set(ctx, limits{N: 1001}); !errors.Is(err, setting.ErrRefused) || !strings.Contains(err.Error(), "above 1000") {
			t.Errorf("a value that Validate refuses: %v", err)
		}
		if _, err := s.Set(ctx, limits{}, setting.SetOptions{IfVersion: 3}); !errors.Is(err, setting.ErrChanged) {
			t.Errorf("over an old version: %v", err)
		}
		if _, err := s.Set(ctx, limits{}, setting.SetOptions{IfVersion: -1}); !errors.Is(err, setting.ErrChanged) {
			t.Errorf("as the first: %v", err)
		}
		if n := must(s.Set(ctx, limits{}, setting.SetOptions{IfVersion: 7})); n != 8 {
			t.Errorf("over version 7: %d", n)
		}
		if _, err := setting.New(v, "", limits{}).Set(ctx, limits{}); !errors.Is(err, recipes.ErrName) {
			t.Errorf("without a name: %v", err)
		}
	})
}

// An emptied store does not affect running processes, and no update is based on the default.
func TestStoreLost(t *testing.T) {
	runVirtual(t, func(t *testing.T, v *nodetest.VirtualNode, ctx context.Context) {
		s := setting.New(v, "limits/eu", limits{N: -1})
		for i := range 3 {
			must(s.Set(ctx, limits{N: i}))
		}
		must(v.Server().Delete(ctx, "/quorate/v1/", clientv3.WithPrefix()))
		synctest.Wait()
		if cur, err := s.Now(); cur.Number != 3 || cur.Value.N != 2 || err != nil {
			t.Errorf("emptied: %+v, %v", cur, err)
		}
		if _, err := s.Update(ctx, func(l *limits) error { l.N++; return nil }); !errors.Is(err, setting.ErrChanged) {
			t.Errorf("an update of nothing: %v", err)
		}
		if n := must(s.Set(ctx, limits{N: 9})); n != 1 || s.Load().N != 9 {
			t.Errorf("recreated, version %d: %+v", n, s.Load())
		}
	})
}

// Seeding from another store may be repeated, and does not undo what came later.
func TestAs(t *testing.T) {
	runVirtual(t, func(t *testing.T, v *nodetest.VirtualNode, ctx context.Context) {
		s := setting.New(v, "limits/eu", limits{})
		seed := func(as int64, n int, want int64) {
			t.Helper()
			if got := must(s.Set(ctx, limits{N: n}, setting.SetOptions{As: as})); got != want {
				t.Errorf("%d as %d is version %d, not %d", n, as, got, want)
			}
		}
		seed(17, 1, 1)
		seed(17, 1, 1)
		seed(18, 2, 2)
		must(s.Rollback(ctx, 1))
		seed(18, 2, 3)
		if cur := must(s.Now()); cur.Value.N != 1 || cur.As != 18 {
			t.Errorf("a roll-back was undone: %+v", cur)
		}
		if n := must(s.Set(ctx, limits{N: 5}, setting.SetOptions{As: 4, IfVersion: 3})); n != 4 || must(s.Now()).As != 4 {
			t.Errorf("from a restored store: version %d", n)
		}
	})
}

// While the cluster is unreachable, the default comes with an error, and a cached value is retained.
func TestClusterUnreachable(t *testing.T) {
	runVirtual(t, func(t *testing.T, v *nodetest.VirtualNode, ctx context.Context) {
		must(setting.New(v, "limits/eu", limits{}).Set(ctx, limits{N: 5}))
		p := v.Process("late")
		p.LoseLeader(time.Minute)
		s := setting.New(p, "limits/eu", limits{N: 1})
		if cur, err := s.Now(); err == nil {
			t.Errorf("without a majority: %+v, and no error", cur)
		}
		time.Sleep(2 * time.Minute)
		if cur, err := s.Now(); err != nil || cur.Value.N != 5 {
			t.Errorf("later: %+v, %v", cur, err)
		}
	})
}

// A call with a cancelled context reports that, and does not blame the cluster.
func TestCancelledBefore(t *testing.T) {
	runVirtual(t, func(t *testing.T, v *nodetest.VirtualNode, ctx context.Context) {
		s := setting.New(v, "x", 0)
		gone, cancel := context.WithCancel(ctx)
		cancel()
		_, set := s.Set(gone, 1)
		_, history := s.History(gone)
		for what, err := range map[string]error{"Set": set, "History": history} {
			if !errors.Is(err, context.Canceled) || errors.Is(err, recipes.ErrNoQuorum) {
				t.Errorf("%s: %v", what, err)
			}
		}
	})
}

// An invalid value is never returned. The last valid one remains, also for processes that start later.
func TestStartsAfterABadVersion(t *testing.T) {
	runVirtual(t, func(t *testing.T, v *nodetest.VirtualNode, ctx context.Context) {
		s := setting.New(v, "limits/eu", limits{})
		must(s.Set(ctx, limits{N: 1}))
		must(s.Set(ctx, limits{N: 2}))
		loose := setting.New(v, "limits/eu", map[string]any{}) // such as a command that does not know the type
		must(loose.Set(ctx, map[string]any{"N": 5000}))
		must(loose.Set(ctx, map[string]any{"N": "many"}))
		for name, s := range map[string]*setting.Setting[limits]{"running": s, "started later": setting.New(v, "limits/eu", limits{N: -1})} {
			if cur, err := s.Now(); cur.Value.N != 2 || cur.Number != 2 || !errors.Is(err, setting.ErrRefused) {
				t.Errorf("%s: %+v, %v", name, cur, err)
			}
		}
		if _, err := s.Rollback(ctx, 3); !errors.Is(err, setting.ErrRefused) {
			t.Errorf("back to a bad one: %v", err)
		}
		must(s.Set(ctx, limits{N: 3}))
		if cur, err := s.Now(); cur.Number != 5 || err != nil {
			t.Errorf("after a valid version: %+v, %v", cur, err)
		}
	})
}

// Builds with other fields share a setting.
func TestFields(t *testing.T) {
	type older struct{ RPS int }
	type newer struct {
		RPS   int `json:"rps"`
		Wait  time.Duration
		Block []string `json:",omitempty"`
	}
	runVirtual(t, func(t *testing.T, v *nodetest.VirtualNode, ctx context.Context) {
		old, young := setting.New(v, "x", older{1}), setting.New(v, "x", newer{Wait: 5, Block: []string{"a"}})
		must(old.Set(ctx, older{10}))
		if cur := young.Load(); cur.RPS != 10 || cur.Wait != 5 || len(cur.Block) != 1 {
			t.Errorf("a new field does not take its default: %+v", cur)
		}
		must(young.Update(ctx, func(n *newer) error { n.Wait, n.Block = 7, []string{"b"}; return nil }))
		must(old.Update(ctx, func(o *older) error { o.RPS++; return nil }))
		if cur := young.Load(); cur.RPS != 11 || cur.Wait != 7 || len(cur.Block) != 1 || cur.Block[0] != "b" {
			t.Errorf("an older build's update lost a field: %+v", cur)
		}
		if _, err := young.Set(ctx, newer{}); !errors.Is(err, setting.ErrRefused) || !strings.Contains(err.Error(), "omitempty") {
			t.Errorf("a value that would read back as another: %v", err)
		}
	})
}

// The largest value can be changed, since the old one and the new one share a transaction.
func TestMaxValueSize(t *testing.T) {
	runVirtual(t, func(t *testing.T, v *nodetest.VirtualNode, ctx context.Context) {
		s := setting.New(v, "x", "")
		largest := strings.Repeat("x", 700<<10-2)
		must(s.Set(ctx, largest))
		must(s.Set(ctx, largest))
		if _, err := s.Set(ctx, largest+"x"); !errors.Is(err, setting.ErrRefused) {
			t.Errorf("a byte more: %v", err)
		}
	})
}

// A process that has lost the lock writes nothing.
func TestGuard(t *testing.T) {
	runVirtual(t, func(t *testing.T, v *nodetest.VirtualNode, ctx context.Context) {
		s := setting.New(v, "x", 0)
		h := must(v.Recipes().Mutex("x").Lock(ctx))
		must(s.Set(ctx, 1, setting.SetOptions{Guard: h}))
		if err := h.Release(ctx); err != nil {
			t.Fatal(err)
		}
		if _, err := s.Set(ctx, 2, setting.SetOptions{Guard: h}); !errors.Is(err, recipes.ErrLost) || s.Load() != 1 {
			t.Errorf("without the lock: %v, and it is %d", err, s.Load())
		}
	})
}

func BenchmarkLoad(b *testing.B) {
	s := setting.New(nodetest.New(b), "x", limits{})
	must(s.Set(b.Context(), limits{N: 1}))
	b.ReportAllocs()
	for b.Loop() {
		s.Load()
	}
}

// One watch follows a whole family of settings.
func TestWatchAll(t *testing.T) {
	runVirtual(t, func(t *testing.T, v *nodetest.VirtualNode, ctx context.Context) {
		for _, name := range []string{"ingress/eu", "ingress/us", "ingressed", "other"} {
			must(setting.New(v, name, limits{}).Set(ctx, limits{N: 1}))
		}
		turn := 0
		for cur, err := range setting.WatchAll(ctx, v, "ingress/", limits{N: -1}) {
			switch turn++; turn {
			case 1:
				if len(cur) != 2 || cur["ingress/eu"].Value.N != 1 || err != nil {
					t.Errorf("at first: %+v, %v", cur, err)
				}
				must(setting.New(v, "ingress/us", limits{}).Delete(ctx))
				continue
			case 2:
				if us := cur["ingress/us"]; len(cur) != 1 || !us.Deleted || us.Value.N != -1 || err != nil {
					t.Errorf("deleted: %+v, %v", cur, err)
				}
				must(setting.New(v, "ingress/eu", map[string]int{}).Set(ctx, map[string]int{"N": 5000}))
				continue
			}
			if len(cur) != 0 || !errors.Is(err, setting.ErrRefused) {
				t.Errorf("a bad one: %+v, %v", cur, err)
			}
			break
		}
		all := must(setting.List(ctx, v, "ingress/"))
		if len(all) != 2 || all[0].Name != "ingress/eu" || string(all[0].Value) != `{"N":5000}` || !all[1].Deleted {
			t.Errorf("listed: %+v", all)
		}
		for i := range 120 {
			must(setting.New(v, fmt.Sprint("many/", i), 0).Set(ctx, i))
		}
		if all := must(setting.List(ctx, v, "")); len(all) != 124 {
			t.Errorf("%d settings are listed", len(all))
		}
	})
}
