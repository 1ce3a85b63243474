package session

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// testWaitQueue is a cache in which all claims are ours.
type testWaitQueue struct {
	*WaitQueue
	rev int64
}

func newTestWaitQueue(kind *Kind) *testWaitQueue {
	prefix := kind.Prefix("x")
	return &testWaitQueue{WaitQueue: &WaitQueue{
		View:     &View{Prefix: prefix},
		Root:     prefix,
		rule:     kind.Rule,
		limitKey: kind.LimitKey("x"),
		claims:   map[string]*Claim{},
	}}
}

// put is the event of a new claim at the end.
func (q *testWaitQueue) put(v Value) *clientv3.Event {
	q.rev++
	cl := &Claim{WaitQueue: q.WaitQueue, Key: q.Root + ClaimID(0x694d9a0f5c3e1a07, uint64(q.rev)), Wake: make(chan struct{}, 1)}
	q.claims[cl.Key] = cl
	return &clientv3.Event{Type: mvccpb.Event_PUT, Kv: &mvccpb.KeyValue{
		Key:            []byte(cl.Key),
		Value:          []byte(v.Encode()),
		CreateRevision: q.rev,
		ModRevision:    q.rev,
	}}
}

func (q *testWaitQueue) remove(key string) *clientv3.Event {
	q.rev++
	delete(q.claims, key)
	return &clientv3.Event{Type: mvccpb.Event_DELETE, Kv: &mvccpb.KeyValue{Key: []byte(key), ModRevision: q.rev}}
}

// Exactly the claims that the rule grants are notified, and indexOf finds every claim.
func TestWaitQueueNotifiesHolders(t *testing.T) {
	for _, kind := range []*Kind{Lock, Election, Semaphore, Service} {
		for seed := range uint64(200) {
			rnd := rand.New(rand.NewPCG(seed, 0))
			l := newTestWaitQueue(kind)
			all := map[string]*mvccpb.KeyValue{}
			for range 60 {
				var events []*clientv3.Event
				for range 1 + rnd.IntN(3) {
					if n := len(l.order); n > 0 && rnd.IntN(2) == 0 {
						if key := l.order[rnd.IntN(n)].Key; all[key] != nil {
							delete(all, key)
							events = append(events, l.remove(key))
						}
						continue
					}
					e := l.put(Value{Version: Version, Shared: rnd.IntN(3) > 0, Weight: 1 + rnd.IntN(3), Limit: 6})
					all[string(e.Kv.Key)] = e.Kv
					events = append(events, e)
				}
				if rnd.IntN(10) == 0 { // the watch was lost
					var kvs []*mvccpb.KeyValue
					for _, kv := range all {
						kvs = append(kvs, kv)
					}
					l.Reset(kvs, l.rev)
				} else {
					l.Apply(events)
				}
				if len(l.order) != len(all) {
					t.Fatalf("%s, seed %d: %d in the wait queue, want %d", kind.Noun, seed, len(l.order), len(all))
				}
				n := l.rule(l.order, l.limit)
				for i, e := range l.order {
					cl := l.claims[e.Key]
					if cl.granted != (i < n) || cl.gone || l.indexOf(cl) != i {
						t.Fatalf("%s, seed %d: %d of %d, where %d hold: head %v, gone %v, found at %d",
							kind.Noun, seed, i, len(l.order), n, cl.granted, cl.gone, l.indexOf(cl))
					}
				}
			}
		}
	}
}

// BenchmarkLongWaitQueue measures one claim leaving the front and joining the end. The cost must not grow with the wait
// queue.
func BenchmarkLongWaitQueue(b *testing.B) {
	for name, v := range map[string]Value{"writers": {}, "readers": {Shared: true}} {
		for _, n := range []int{1, 5000} {
			b.Run(fmt.Sprint(name, "/", n), func(b *testing.B) {
				l := newTestWaitQueue(Lock)
				for range n {
					l.Apply([]*clientv3.Event{l.put(v)})
				}
				for b.Loop() {
					e := l.put(v)
					l.Apply([]*clientv3.Event{e})
					l.claims[string(e.Kv.Key)].confirm(e.Kv.CreateRevision, false)
					l.Apply([]*clientv3.Event{l.remove(l.order[0].Key)})
				}
			})
		}
	}
}
