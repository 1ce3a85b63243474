//go:build full

package recipes

import (
	"errors"
	"fmt"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/recipes/internal/session"
)

var policies = map[string]Policy{"round-robin": RoundRobin, "random": Random, "weighted": Weighted, "least-loaded": LeastLoaded}

// serviceOf reads these instances, as if a view had brought them.
func serviceOf(zone string, all ...Instance) *Service {
	v := &session.View{Engine: &session.Engine{}, Prefix: session.Service.Prefix("mail")}
	var kvs []*mvccpb.KeyValue
	for i, in := range all {
		kvs = append(kvs, &mvccpb.KeyValue{Key: fmt.Appendf(nil, "%s%x.1", v.Prefix, i), Value: []byte(in.encode()), CreateRevision: int64(i + 1)})
	}
	cat := newCatalog(v, "mail", DefaultTTL)
	cat.addZone(zone)
	cat.cache.Reset(kvs, int64(len(all)))
	s := &Service{name: "mail", prefix: v.Prefix, zone: zone}
	s.cache.Open = func() *session.Cache[serviceSnapshot] { return cat.cache }
	s.cache.Attach(cat.cache)
	return s
}

func (s *Service) apply(kv *mvccpb.KeyValue) {
	s.cache.Open().Apply([]*clientv3.Event{{Type: mvccpb.Event_PUT, Kv: kv}})
}

func many(n int) (all []Instance) {
	for i := range n {
		all = append(all, Instance{ID: fmt.Sprintf("%05d", i), Addr: "10.0.0.1:25", Weight: 1 + i%7, Zone: fmt.Sprint("z", i%3)})
	}
	return all
}

// shares returns the fraction of picks that each instance gets.
func shares(t *testing.T, s *Service, p Policy) map[string]float64 {
	t.Helper()
	const picks = 60_000
	got := map[string]float64{}
	for range picks {
		x, err := s.Pick(p)
		if err != nil {
			t.Fatal(err)
		}
		got[x.ID] += 1. / picks
		x.Done()
	}
	return got
}

func TestPickShares(t *testing.T) {
	trio := []Instance{
		{ID: "a", Addr: "a:1", Weight: 1},
		{ID: "b", Addr: "b:1", Weight: 2},
		{ID: "c", Addr: "c:1", Weight: 3},
		{ID: "d", Addr: "d:1", Weight: 9, NotServing: true},
	}
	third := map[string]float64{"a": 1. / 3, "b": 1. / 3, "c": 1. / 3}
	for name, want := range map[string]map[string]float64{
		"round-robin": third,
		"random":      third,
		"weighted":    {"a": 1. / 6, "b": 2. / 6, "c": 3. / 6},
		// All are idle, so the heavier of each pair is picked.
		"least-loaded": {"b": 1. / 3, "c": 2. / 3},
	} {
		got := shares(t, serviceOf("", trio...), policies[name])
		for id := range map[string]bool{"a": true, "b": true, "c": true, "d": true} {
			if math.Abs(got[id]-want[id]) > 0.02 {
				t.Errorf("%s: %s gets %.3f of the picks, want %.3f", name, id, got[id], want[id])
			}
		}
	}
}

// Round robin takes each once before it takes one twice.
func TestPickInTurn(t *testing.T) {
	s := serviceOf("", many(10)...)
	for range 3 {
		got := map[string]bool{}
		for range 10 {
			p, _ := s.Pick(RoundRobin)
			got[p.ID] = true
		}
		if len(got) != 10 {
			t.Errorf("ten picks took %d of ten", len(got))
		}
	}
}

// An instance with requests in flight is picked less, in proportion to its weight.
func TestPickLeastLoaded(t *testing.T) {
	s := serviceOf("", Instance{ID: "a", Addr: "a:1", Weight: 1}, Instance{ID: "b", Addr: "b:1", Weight: 3})
	n := map[string]int{}
	var under []Picked
	for range 400 {
		p, _ := s.Pick(LeastLoaded)
		n[p.ID]++
		under = append(under, p)
	}
	if n["a"] < 95 || n["a"] > 105 {
		t.Errorf("in flight: %v, want 100 and 300", n)
	}
	for _, p := range under {
		if p.ID == "b" {
			p.Done()
		}
	}
	if p, _ := s.Pick(LeastLoaded); p.ID != "b" {
		t.Errorf("picked %s, with 100 requests against none", p.ID)
	}
}

func TestPickZoneFirst(t *testing.T) {
	near, far := Instance{ID: "a", Addr: "a:1", Zone: "here"}, Instance{ID: "b", Addr: "b:1", Zone: "there"}
	for name, p := range policies {
		if got := shares(t, serviceOf("here", near, far), p); got["a"] < 0.999 {
			t.Errorf("%s: %v, with one in the same zone", name, got)
		}
		near.NotServing = true
		if got := shares(t, serviceOf("here", near, far), p); got["b"] < 0.999 {
			t.Errorf("%s: %v, with none that serves in the same zone", name, got)
		}
		near.NotServing = false
	}
}

func TestPickWithoutInstances(t *testing.T) {
	for name, p := range policies {
		for _, s := range []*Service{serviceOf(""), serviceOf("", Instance{ID: "a", Addr: "a:1", NotServing: true})} {
			if _, err := s.Pick(p); !errors.Is(err, ErrNoInstance) {
				t.Errorf("%s: %v", name, err)
			}
		}
	}
}

// The load of an instance survives an update or a move to another key.
func TestLoadOutlastsUpdate(t *testing.T) {
	a := Instance{ID: "a", Addr: "a:1"}
	s := serviceOf("", a)
	p, _ := s.Pick(LeastLoaded)
	put := func(key string, rev int64) {
		kv := &mvccpb.KeyValue{Key: []byte(s.prefix + key), Value: []byte(a.encode()), CreateRevision: rev}
		s.apply(kv)
	}
	for i, key := range []string{"0.1", "5.1", "5.1"} {
		put(key, int64(i+2))
		if n := s.cache.Load().Data.records[0].use.load.Load(); n != 1 {
			t.Errorf("after update %d: %d in flight, want 1", i, n)
		}
	}
	p.Done()
	if n := s.cache.Load().Data.records[0].use.load.Load(); n != 0 {
		t.Errorf("%d in flight, want none", n)
	}
}

var sizes = []int{1, 100, 10_000}

func TestPickAllocatesNothing(t *testing.T) {
	for _, n := range sizes {
		for _, zone := range []string{"", "z1"} {
			s := serviceOf(zone, many(n)...)
			for name, p := range policies {
				if a := testing.AllocsPerRun(1000, func() {
					x, _ := s.Pick(p)
					x.Done()
				}); a != 0 {
					t.Errorf("%s of %d in zone %q: %v allocations", name, n, zone, a)
				}
			}
		}
	}
}

func BenchmarkPick(b *testing.B) {
	for _, n := range sizes {
		s := serviceOf("", many(n)...)
		for name, p := range policies {
			b.Run(fmt.Sprint(name, "/", n), func(b *testing.B) {
				b.ReportAllocs()
				for b.Loop() {
					x, _ := s.Pick(p)
					x.Done()
				}
			})
		}
	}
}

// A burst of changes is published in batches, since each state scans all instances.
func TestBurstOfChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const n, changes = 10_000, 500
		all := many(n)
		s := serviceOf("", all...)
		shown := 0
		for i := range changes {
			prev := s.cache.Load()
			all[i].NotServing = true
			kv := &mvccpb.KeyValue{
				Key:            fmt.Appendf(nil, "%s%x.1", s.prefix, i),
				Value:          []byte(all[i].encode()),
				CreateRevision: int64(i + 1),
				ModRevision:    int64(n + i + 1),
			}
			s.apply(kv)
			time.Sleep(100 * time.Microsecond)
			if s.cache.Load() != prev {
				shown++
			}
		}
		if shown < 2 || shown > changes/10 {
			t.Errorf("%d states were shown of %d changes in 50 ms", shown, changes)
		}
		time.Sleep(20 * time.Millisecond)
		if now := s.cache.Load(); len(now.Data.serving.records) != n-changes || now.Fresh.Revision != n+changes {
			t.Errorf("%d serve at revision %d, want %d at %d", len(now.Data.serving.records), now.Fresh.Revision, n-changes, n+changes)
		}
		prev := s.cache.Load()
		time.Sleep(time.Second)
		if s.cache.Load() != prev {
			t.Error("shown again without a change")
		}
	})
}

// BenchmarkChange measures the cost of one instance's change to a reader of a large service.
func BenchmarkChange(b *testing.B) {
	for _, n := range sizes {
		s := serviceOf("", many(n)...)
		cat, in := s.cache.Open().Contents.(*catalog), many(n)[n/2]
		kv := &mvccpb.KeyValue{Key: fmt.Appendf(nil, "%s%x.1", s.prefix, n/2), Value: []byte(in.encode()), CreateRevision: int64(n/2 + 1)}
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			for b.Loop() {
				cat.cache.Update(func(bool) bool { cat.put(kv); return true })
			}
		})
	}
}
