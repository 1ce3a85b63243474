package app

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/recipes"
)

const (
	treeRoot    = "topics/"
	treeKeys    = 20
	treeClients = 3               // that write, in each process
	treeTTL     = 5 * time.Second // of some of the keys
)

// tree: clients of all processes write and delete keys below a prefix, and each process
// adds up the changes that its copy reports.
type tree struct{ *kv }

func newTree(a *app) use { return tree{newKV(a).(*kv)} }

func (k tree) work(ctx context.Context) {
	var clients sync.WaitGroup
	defer clients.Wait()
	clients.Go(func() { k.follow(ctx) })
	for i := range k.some(treeClients) {
		clients.Go(func() {
			r := rand.New(rand.NewPCG(k.Seed, uint64(k.Life)<<8+uint64(i)))
			for ctx.Err() == nil {
				k.once(ctx, i, r)
				sleep(ctx, upTo(r, 2*k.Pace))
			}
		})
	}
}

// once writes or deletes one key. Some go by themselves when their lease ends.
func (k tree) once(ctx context.Context, client int, r *rand.Rand) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	o := history.Op{Client: client, Kind: judge.Put, Name: fmt.Sprint(treeRoot, r.IntN(k.some(treeKeys))), Item: k.value()}
	switch n := r.IntN(60); {
	case n < 20:
		o.Kind, o.Item = judge.Delete, ""
		o = k.rec.Call(o)
		_, err := k.etcd.Delete(ctx, o.Name)
		k.done(o, err)
	case n < 21:
		l, err := k.etcd.Grant(ctx, int64(treeTTL/time.Second))
		if err != nil {
			return
		}
		o = k.rec.Call(o)
		_, err = k.etcd.Put(ctx, o.Name, o.Item, clientv3.WithLease(l.ID))
		k.done(o, err)
	default:
		o = k.rec.Call(o)
		_, err := k.etcd.Put(ctx, o.Name, o.Item)
		k.done(o, err)
	}
}

// follow adds up the changes that the copy reports until ctx ends. It is slower than the changes
// are.
func (k tree) follow(ctx context.Context) {
	k.until(ctx, func(recipes.Freshness) bool { return false })
}

func (k tree) until(ctx context.Context, over func(recipes.Freshness) bool) {
	sum, turn := map[string]string{}, 0
	for changes, fresh := range k.node.Keys(treeRoot).Watch(ctx) {
		if turn == 0 && fresh.Revision == 0 && fresh.Err != nil { // a new reader has no copy yet
			continue
		}
		for _, c := range changes {
			sum[c.Key] = judge.Event(c.Revision, c.Key, string(c.Value))
			if c.Gone {
				delete(sum, c.Key)
			}
		}
		o := history.Op{Kind: judge.CacheUpdate, N: fresh.Revision, Result: history.OK}
		if fresh.Err != nil {
			o.Error = fresh.Err.Error()
		}
		end := over(fresh)
		turn++
		if turn%k.some(10) == 0 || end {
			o.Live = k.stored(ctx, fresh.Revision)
		}
		if o.Live {
			o.Items = inOrder(sum)
		}
		k.rec.Note(o)
		if end {
			return
		}
		sleep(ctx, 20*time.Millisecond)
	}
}

// stored records what the store had at a revision, unless that revision was compacted.
func (k tree) stored(ctx context.Context, at int64) bool {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	all, err := k.etcd.Get(ctx, treeRoot, clientv3.WithPrefix(), clientv3.WithRev(at))
	if err != nil {
		return false
	}
	is := map[string]string{}
	for _, pair := range all.Kvs {
		is[string(pair.Key)] = judge.Event(pair.ModRevision, string(pair.Key), string(pair.Value))
	}
	k.rec.Note(history.Op{Kind: judge.StoreContents, N: at, Result: history.OK, Items: inOrder(is)})
	return true
}

func inOrder(events map[string]string) []string {
	all := []string{}
	for _, key := range slices.Sorted(maps.Keys(events)) {
		all = append(all, events[key])
	}
	return all
}

// afterFaults checks that a new reader is told of what was written last.
func (k tree) afterFaults(ctx context.Context) error {
	o := k.rec.Call(history.Op{Kind: judge.Put, Name: treeRoot + k.Node, Item: k.value()})
	answer, err := k.etcd.Put(ctx, o.Name, o.Item)
	k.done(o, err)
	if err != nil {
		return err
	}
	told := false
	k.until(ctx, func(f recipes.Freshness) bool {
		told = f.Revision >= answer.Header.Revision
		return told
	})
	if !told {
		return fmt.Errorf("nobody was told of revision %d", answer.Header.Revision)
	}
	return nil
}
