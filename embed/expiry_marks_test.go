package embed_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/leasemark"
)

// grantMarked grants a lease of ten minutes, and gives it that mark.
func grantMarked(t *testing.T, c *clientv3.Client, m leasemark.Mark) leasemark.Mark {
	t.Helper()
	m.Lease = int64(grant(t, c))
	if _, err := c.Put(t.Context(), m.Key(), m.Value(), clientv3.WithLease(clientv3.LeaseID(m.Lease))); err != nil {
		t.Fatal(err)
	}
	return m
}

// existsAfter reports whether the mark's lease still exists after d.
func existsAfter(t *testing.T, c *clientv3.Client, m leasemark.Mark, d time.Duration) bool {
	t.Helper()
	time.Sleep(d)
	r, err := c.Get(t.Context(), m.Key())
	if err != nil {
		t.Fatal(err)
	}
	return len(r.Kvs) > 0
}

func TestMarkedLease(t *testing.T) {
	const ttl, margin = 500 * time.Millisecond, 5 * time.Millisecond
	withVirtualMember(t, func(t *testing.T, m *embed.Member) {
		c := m.Client()
		short, plain := grantMarked(t, c, leasemark.Mark{TTL: ttl}), leasemark.Mark{Lease: int64(grant(t, c)), TTL: ttl}
		// A mark is valid only if its key is attached to the lease that it names.
		if _, err := c.Put(t.Context(), plain.Key(), plain.Value(), clientv3.WithLease(grant(t, c))); err != nil {
			t.Fatal(err)
		}
		for range 10 {
			if _, err := c.KeepAliveOnce(t.Context(), clientv3.LeaseID(short.Lease)); err != nil {
				t.Fatal(err)
			}
			if !existsAfter(t, c, short, ttl-margin) {
				t.Fatal("the lease expired before its TTL")
			}
		}
		if existsAfter(t, c, short, 2*margin) {
			t.Error("the lease outlasts its TTL")
		}
		if r, err := c.Leases(t.Context()); err != nil || len(r.Leases) != 2 {
			t.Errorf("the leases without a mark are %v, %v", r, err)
		}
	})
}

// Early elections are enabled only while a short lease exists.
func TestShortLeasesAreCounted(t *testing.T) {
	withVirtualMember(t, func(t *testing.T, m *embed.Member) {
		c := m.Client()
		grantMarked(t, c, leasemark.Mark{TTL: 4 * time.Second})
		grantMarked(t, c, leasemark.Mark{TTL: time.Second, Fixed: true})
		grantMarked(t, c, leasemark.Mark{TTL: 3 * time.Second})
		grantMarked(t, c, leasemark.Mark{TTL: time.Second})
		time.Sleep(time.Second / 2)
		for second, want := range []int64{2, 1, 1, 0} {
			if n := m.ShortLeases(); n != want {
				t.Errorf("%d short leases in second %d, want %d", n, second, want)
			}
			time.Sleep(time.Second)
		}
	})
}

// withRestarts runs f with a function that starts or restarts a virtual member on the same data. Each call begins a new
// raft term.
func withRestarts(t *testing.T, f func(t *testing.T, next func() *clientv3.Client)) {
	cfg := embed.Config{Name: "v", Dir: t.TempDir()}
	synctest.Test(t, func(t *testing.T) {
		var m *embed.Member
		stop := func() {
			if m != nil {
				if err := m.Stop(t.Context()); err != nil {
					t.Error(err)
				}
			}
		}
		defer stop()
		f(t, func() *clientv3.Client {
			stop()
			var err error
			if m, err = embed.StartVirtual(t.Context(), cfg); err != nil {
				t.Fatal(err)
			}
			<-m.Ready()
			return m.Client()
		})
	})
}

// A new leader cannot know when the lease was renewed last, so it waits for the whole TTL, and no longer.
func TestMarkedLeaseUnderNewLeader(t *testing.T) {
	const ttl, margin = 500 * time.Millisecond, 20 * time.Millisecond
	withRestarts(t, func(t *testing.T, next func() *clientv3.Client) {
		m := grantMarked(t, next(), leasemark.Mark{TTL: ttl})
		time.Sleep(ttl / 2)
		c := next()
		if !existsAfter(t, c, m, ttl-margin) {
			t.Error("the new leader has not waited for the TTL")
		}
		if existsAfter(t, c, m, 2*margin) {
			t.Error("the new leader waits longer than the TTL")
		}
	})
}

func TestMarksWithCheckpoints(t *testing.T) {
	t.Parallel()
	cfg := fastConfig(t)
	cfg.EtcdConfig = func(c *embed.EtcdConfig) {
		c.UnsafeNoFsync = true
		if err := c.ServerFeatureGate.(interface{ Set(string) error }).Set("LeaseCheckpoint=true"); err != nil {
			t.Error(err)
		}
	}
	c := startReady(t, cfg).Client()
	m := grantMarked(t, c, leasemark.Mark{TTL: leasemark.MinTTL})
	longer, err := c.Grant(t.Context(), 1)
	if err != nil {
		t.Fatal(err)
	}
	eventually(t, "a longer lease expires", func() bool {
		r, err := c.TimeToLive(t.Context(), longer.ID)
		return err == nil && r.TTL < 0
	})
	if !existsAfter(t, c, m, 0) {
		t.Error("a mark took effect although lease checkpoints are enabled")
	}
}

// A fixed lease expires after its TTL, and before twice that, however often a new leader starts from the stored ages
// alone. Other leases restart each time.
func TestFixedLease(t *testing.T) {
	const ttl = 30 * time.Second
	for _, term := range []time.Duration{ttl / 8, ttl / 3, ttl - time.Second} {
		withRestarts(t, func(t *testing.T, next func() *clientv3.Client) {
			c := next()
			plain, err := c.Grant(t.Context(), int64(ttl/time.Second))
			if err != nil {
				t.Fatal(err)
			}
			var living []leasemark.Mark
			put := map[leasemark.Mark]time.Time{}
			for led := time.Now(); len(put) < 3 || len(living) > 0; time.Sleep(ttl / 100) {
				if time.Since(led) >= term {
					c, led = next(), time.Now()
				}
				if n := len(living); len(put) < 3 && (n == 0 || time.Since(put[living[n-1]]) > ttl/4) {
					m := grantMarked(t, c, leasemark.Mark{TTL: ttl, Fixed: true})
					living, put[m] = append(living, m), time.Now()
				}
				living = slices.DeleteFunc(living, func(m leasemark.Mark) bool {
					exists, age := existsAfter(t, c, m, 0), time.Since(put[m])
					if (!exists && age < ttl) || (exists && age > 2*ttl) {
						t.Fatalf("terms of %v: after %v the lease exists: %v", term, age, exists)
					}
					return !exists
				})
			}
			if r, err := c.TimeToLive(t.Context(), plain.ID); err != nil || r.TTL <= 0 {
				t.Errorf("terms of %v: an unmarked lease expired: %v", term, err)
			}
		})
	}
}
