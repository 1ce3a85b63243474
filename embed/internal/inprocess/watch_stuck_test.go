package inprocess

import (
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/testenv"
)

// Consumers that never read use bounded memory and slow down neither writers nor other watches. Write latency depends
// on the machine's load, so a member without such consumers is measured alternately as a baseline.
func TestWatchStuckConsumers(t *testing.T) {
	testenv.Long(t)
	const stuck, puts, size = 20, 1500, 1 << 10
	checkNoLeaks(t)
	ctx := t.Context()
	ms := [2]*watchMember{startWatchMember(t), startWatchMember(t)} // the first has none
	good := [2]clientv3.WatchChan{ms[0].w.Watch(ctx, "k"), ms[1].w.Watch(ctx, "k")}
	val := strings.Repeat("x", size)
	round := func() (put, event [2]time.Duration, heap uint64) {
		var p, e [2][]time.Duration
		for range puts {
			for i, m := range ms {
				began := time.Now()
				m.put(t, "k", val)
				p[i] = append(p[i], time.Since(began))
				if r, _ := next(t, good[i]); len(r.Events) != 1 {
					t.Fatalf("got %+v", r)
				}
				e[i] = append(e[i], time.Since(began))
			}
		}
		for i, m := range ms {
			slices.Sort(p[i])
			slices.Sort(e[i])
			put[i], event[i] = p[i][puts/2], e[i][puts/2]
			m.compact(t, m.KV().Rev()) // or the store itself would grow
		}
		var mem runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&mem)
		return put, event, mem.HeapAlloc
	}
	_, _, heap0 := round()
	var chs []clientv3.WatchChan
	for range stuck {
		chs = append(chs, ms[1].w.Watch(ctx, "k", clientv3.WithPrefix()))
	}
	round()
	put, event, heap := round()
	t.Logf("without and with %d stuck consumers: put p50 %v, event p50 %v; heap %d KiB, then %d KiB", stuck, put, event, heap0>>10, heap>>10)
	// Unbounded would be 20 × 3000 × 1 KiB; the events are shared in the store. Two raft logs grow by 3000 entries
	// each.
	const allowed = stuck*(8<<10) + 131*(size+512) + 16<<20
	if heap > heap0+allowed {
		t.Errorf("the heap grew from %d to %d KiB", heap0>>10, heap>>10)
	}
	if put[1] > 5*put[0] || event[1] > 5*event[0] {
		t.Errorf("without and with stuck consumers, puts take %v and events %v", put, event)
	}
	for _, ch := range chs {
		wantCompacted(t, ch, ms[1].KV().Rev())
	}
}
