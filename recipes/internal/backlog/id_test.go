package backlog

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/quorate/quorate/internal/testenv"
)

// IDs sort by priority and revision, and encode both.
func TestIDOrder(t *testing.T) {
	var ids []string
	for _, p := range []int{math.MaxInt, 16, 1, 0, -1, -16, math.MinInt} {
		for _, since := range []int64{0, 15, 16, 1 << 40} {
			ids = append(ids, NewID(p, since, since == 15, "0123456789ab", 1))
			if o, ok := OrderOf(ids[len(ids)-1]); !ok || o != (Order{p, since, since == 15}) {
				t.Errorf("%s: %+v, %v", ids[len(ids)-1], o, ok)
			}
		}
	}
	if !slices.IsSorted(ids) {
		t.Errorf("not in order: %q", ids)
	}
	for _, id := range []string{
		"", "m", "h", "mail", "694d8a1b2c3d4e5f-0000000007", "m00000000000", "mxxxxxxxxxxxx-",
		"h000000000000000x000000000000-", "t0000000000000000",
	} {
		if o, ok := OrderOf(id); ok {
			t.Errorf("%q was read as %+v", id, o)
		}
	}
}

// First reports a result for a partial read only if the complete queue has the same first items.
func TestFirst(t *testing.T) {
	testenv.Long(t)
	known := 0
	for seed := range uint64(300) {
		r := rand.New(rand.NewPCG(seed, 1))
		items := []*mvccpb.KeyValue{}
		for rev := int64(10); rev < 40; rev++ {
			for n := range 1 + r.IntN(2) {
				p := []int{0, 0, 0, 1, -1}[r.IntN(5)]
				s := State{Version: 1}
				switch r.IntN(8) {
				case 0:
					s.Delay, s.At = 1000, 5000
				case 1:
					s.Owner = "1f.1" // a live consumer
				case 2:
					s.Owner = "1f.2" // a dead consumer
				}
				id := NewID(p, rev-1-int64(r.IntN(4)*r.IntN(3)), s.Delay > 0, strconv.Itoa(r.IntN(9)), uint64(n))
				if seed%5 == 0 && r.IntN(9) == 0 {
					id = fmt.Sprintf("%x-%d", r.IntN(16), rev) // of an older build
				}
				items = append(items, &mvccpb.KeyValue{
					Key:            []byte("i/" + id),
					Value:          Encode(s, Label{Priority: p}, nil),
					CreateRevision: rev,
					ModRevision:    rev,
				})
			}
		}
		slices.SortFunc(items, func(a, b *mvccpb.KeyValue) int { return slices.Compare(a.Key, b.Key) })
		kvs := append([]*mvccpb.KeyValue{{Key: []byte("c/1f.1"), CreateRevision: 1, ModRevision: 1}}, items...)
		read := func(upto int) *Backlog {
			b := New(false)
			b.Reset(kvs[:upto], 0, 1, time.UnixMilli(5000))
			return b
		}
		all := read(len(kvs)).Pending()
		for upto := 2; upto <= len(kvs); upto++ {
			n := 1 + r.IntN(8)
			items, ok := read(upto).First(n, string(kvs[upto-1].Key[2:]))
			if !ok {
				continue
			}
			known++
			for i, it := range items {
				if it.Ref != all[i].Ref {
					t.Fatalf("seed %d, %d of %d keys read: item %d is %s, not %s", seed, upto, len(kvs), i+1, it.Ref, all[i].Ref)
				}
			}
		}
	}
	if known < 3000 {
		t.Errorf("the first items were known only %d times", known)
	}
}
