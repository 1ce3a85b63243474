package backlog

import (
	"math"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// The stored format must never change.
func TestDependentItemFormat(t *testing.T) {
	const stored = `{"v":2,"delay":20000,"at":1767225600000,"slot":3,"why":"waits for a dead letter","rests":2}
{"since":1767225600000,"after":"m00000000001267-9c01b5e2d477-0000000007 9c01b5e2d4771234-0000000008"}
7`
	s, l, payload, ok := Decode([]byte(stored))
	want := State{Version: DependentVersion, Slot: 3, Backoffs: 1}.WithBackoff()
	want.At = s.At
	if !ok || s != want || string(Encode(s, l, payload)) != stored {
		t.Errorf("read %+v, %+v, %v", s, l, ok)
	}
	for _, id := range append(strings.Fields(l.After), NewID(5, 1, true, "9c01b5e2d477", 1), NewID(-5, 1, false, "9c01b5e2d477", 1)) {
		if !IsRef(id) {
			t.Errorf("%s is no Ref", id)
		}
	}
	if _, _, _, ok := Decode(Encode(s, Label{After: strings.Repeat("a ", MaxAfter+1)}, nil)); ok {
		t.Error("decoded an item with more dependencies than fit into a transaction")
	}
	if d := (State{Backoffs: math.MaxInt - 1}).WithBackoff().Delay; d != maxBlockedBackoff.Milliseconds() {
		t.Errorf("the maximum backoff is %d ms", d)
	}
}

// The backoff ends when the dead letter is requeued and done. The item's own delay does not.
func TestBlockedBackoffEnds(t *testing.T) {
	b, rev := New(false), int64(0)
	put := func(id string, s State, after string) {
		rev++
		b.Apply([]*clientv3.Event{{Kv: &mvccpb.KeyValue{
			Key:            []byte(ItemPart + id),
			Value:          Encode(s, Label{After: after}, nil),
			CreateRevision: rev,
			ModRevision:    rev,
		}}}, 0, 1)
	}
	remove := func(id string) {
		b.Apply([]*clientv3.Event{{Type: mvccpb.Event_DELETE, Kv: &mvccpb.KeyValue{Key: []byte(ItemPart + id)}}}, 0, 1)
	}
	expect := func(rests, delayed status) {
		t.Helper()
		if r, d := b.Items["rests"].Status, b.Items["delayed"].Status; r != rests || d != delayed {
			t.Errorf("statuses %d and %d, want %d and %d", r, d, rests, delayed)
		}
	}
	put("rests", State{}.WithBackoff(), "dead")
	put("delayed", State{Version: DependentVersion, Delay: time.Hour.Milliseconds()}, "dead")
	expect(Delayed, Delayed)
	put("dead", State{Version: Version}, "")
	expect(Waiting, Waiting)
	remove("dead")
	expect(Ready, Delayed)
	remove("rests")
	remove("delayed")
	if len(b.dependents) > 0 || b.MaxDependencies != 0 {
		t.Errorf("left: %v, %d", b.dependents, b.MaxDependencies)
	}
}

// For all small limits and consumer counts, the shares add up to the limit, and a consumer with a share of one limit
// has a share of the other.
func TestLimitShares(t *testing.T) {
	for n := 1; n < 12; n++ {
		for atOnce := range 12 {
			for rate := 0.0; rate < 12; rate += 0.25 {
				whole, sum := Limits{PerSecond: rate, AtOnce: atOnce}, Limits{}
				for rank := range n {
					p, ok := whole.shareOf(rank, n)
					if (ok && ((p.AtOnce > 0) != (atOnce > 0) || (p.PerSecond > 0) != (rate > 0))) || (!ok && rank == 0) {
						t.Fatalf("of %+v, consumer %d of %d has %+v", whole, rank, n, p)
					}
					sum.AtOnce, sum.PerSecond = sum.AtOnce+p.AtOnce, sum.PerSecond+p.PerSecond
				}
				if sum != whole {
					t.Fatalf("of %+v, %d consumers have %+v", whole, n, sum)
				}
			}
		}
	}
}
