package app

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/recipes"
)

const (
	kvClients = 8  // in each process
	kvKeys    = 10 // that are in use at a time
	kvPrefix  = "kv/"
	kvWindow  = time.Second // for so long: a judge can only look at short histories of a key
)

// kv: clients of all processes use the same few keys by the etcd client, and
// others watch them.
type kv struct {
	*app
	etcd   *clientv3.Client
	values atomic.Int64
	next   int64 // the revision at which the lasting watch goes on
}

func newKV(a *app) use { return &kv{app: a, etcd: a.node.Etcd()} }

func (k *kv) work(ctx context.Context) {
	var clients sync.WaitGroup
	defer clients.Wait()
	k.begin(ctx)
	clients.Go(func() { k.watch(ctx, 0) })
	clients.Go(func() { k.resume(ctx, 1) })
	for i := range k.some(kvClients) {
		clients.Go(func() {
			r := rand.New(rand.NewPCG(k.Seed, uint64(k.Life)<<8+uint64(i)))
			for ctx.Err() == nil {
				k.once(ctx, i, r)
				sleep(ctx, upTo(r, k.Pace))
			}
		})
	}
}

// key mostly returns a current key, on which all processes agree, and sometimes an older one.
func (k *kv) key(r *rand.Rand) string {
	window := history.Now() / int64(max(kvWindow, 5*k.rest(0)))
	if r.IntN(10) == 0 {
		window -= r.Int64N(10)
	}
	return fmt.Sprint(kvPrefix, window, "/", r.IntN(k.some(kvKeys)))
}

func (k *kv) value() string { return fmt.Sprint(k.Process(), "/", k.values.Add(1)) }

// once does one operation on a key. The kinds of judge.KV describe what it records.
func (k *kv) once(ctx context.Context, client int, r *rand.Rand) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	o := history.Op{Client: client, Name: k.key(r)}
	switch n := r.IntN(20); {
	case n < 8:
		o.Kind = judge.Get
		k.get(ctx, o)
	case n < 13:
		o.Kind, o.Item = judge.Put, k.value()
		o = k.rec.Call(o)
		answer, err := k.etcd.Put(ctx, o.Name, o.Item)
		if err == nil {
			o.N = answer.Header.Revision
		}
		k.done(o, err)
	case n < 15:
		o.Kind = judge.Delete
		o = k.rec.Call(o)
		answer, err := k.etcd.Delete(ctx, o.Name)
		if err == nil {
			o.N, o.Live = answer.Header.Revision, answer.Deleted > 0
		}
		k.done(o, err)
	case n < 18:
		if found, ok := k.get(ctx, history.Op{Client: client, Kind: judge.Get, Name: o.Name}); ok {
			k.swap(ctx, o, found)
		}
	default:
		o.Kind, o.Item, o.Items = judge.Txn, k.value(), []string{o.Name + "+"}
		o = k.rec.Call(o)
		answer, err := k.etcd.Txn(ctx).Then(clientv3.OpPut(o.Name, o.Item), clientv3.OpPut(o.Items[0], o.Item)).Commit()
		if err == nil {
			o.N = answer.Header.Revision
		}
		k.done(o, err)
	}
}

// get returns the value, "" if there is none.
func (k *kv) get(ctx context.Context, o history.Op) (value string, ok bool) {
	o = k.rec.Call(o)
	answer, err := k.etcd.Get(ctx, o.Name)
	if err == nil {
		o.N = answer.Header.Revision
		for _, pair := range answer.Kvs {
			o.Item, o.Fence = string(pair.Value), pair.ModRevision
		}
	}
	k.done(o, err)
	return o.Item, err == nil
}

// swap writes a new value if the key still has the one that was found.
func (k *kv) swap(ctx context.Context, o history.Op, found string) {
	o.Kind, o.Item, o.Items = judge.Swap, k.value(), []string{found}
	same := clientv3.Compare(clientv3.Value(o.Name), "=", found)
	if found == "" {
		same = clientv3.Compare(clientv3.CreateRevision(o.Name), "=", 0)
	}
	o = k.rec.Call(o)
	answer, err := k.etcd.Txn(ctx).If(same).Then(clientv3.OpPut(o.Name, o.Item)).Commit()
	if err == nil {
		o.N, o.Live = answer.Header.Revision, answer.Succeeded
	}
	k.done(o, err)
}

// done ends an operation. No error but a refusal as busy says whether a write took effect.
func (k *kv) done(o history.Op, err error) {
	o.Result = history.OK
	if err != nil {
		o.Result, o.Error = history.Unknown, err.Error()
		if o.Kind == judge.Get || errors.Is(err, recipes.ErrBusy) {
			o.Result = history.No
		}
		switch status.Code(rpctypes.Error(err)) {
		case codes.InvalidArgument, codes.NotFound, codes.FailedPrecondition, codes.OutOfRange, codes.Internal, codes.DataLoss:
			o.Result = history.Wrong
		}
	}
	k.rec.Return(o)
}

// afterFaults checks that everything can be written, the watch sees it, and
// what is read in the end is what it saw.
func (k *kv) afterFaults(ctx context.Context) error {
	o := k.rec.Call(history.Op{Kind: judge.Put, Name: kvPrefix + "end/" + k.Node, Item: k.value()})
	answer, err := k.etcd.Put(ctx, o.Name, o.Item)
	if err != nil {
		k.done(o, err)
		return err
	}
	o.N = answer.Header.Revision
	k.done(o, nil)
	if k.next == 0 { // the work was over before anybody answered
		k.begin(ctx)
	}
	for k.next <= o.N {
		if err := k.follow(ctx, 0, o.N); ctx.Err() != nil {
			return fmt.Errorf("watch until revision %d, at %d: %w", o.N, k.next, err)
		}
	}
	all, err := k.etcd.Get(ctx, kvPrefix, clientv3.WithPrefix(), clientv3.WithRev(o.N))
	if err != nil {
		return err
	}
	end := history.Op{Kind: judge.FullRead, N: o.N, Result: history.OK, Items: []string{}}
	for _, pair := range all.Kvs {
		end.Items = append(end.Items, judge.Event(pair.ModRevision, string(pair.Key), string(pair.Value)))
	}
	k.rec.Note(end)
	return nil
}
