package app

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
)

// begin finds where the lasting watch begins: so far back that it sees what happened
// last before all watches of all processes ended at once.
func (k *kv) begin(ctx context.Context) {
	for ctx.Err() == nil {
		try, cancel := context.WithTimeout(ctx, time.Second)
		answer, err := k.etcd.Get(try, kvPrefix)
		cancel()
		if err == nil {
			k.next = max(1, answer.Header.Revision-1000)
			return
		}
		sleep(ctx, k.glance()/2)
	}
}

// watch sees all that happens to the keys. Whenever the watch ends it resumes after the last event
// that it saw.
func (k *kv) watch(ctx context.Context, client int) {
	for ctx.Err() == nil {
		k.follow(ctx, client, 0)
		sleep(ctx, k.glance()/2)
	}
}

// follow is one watch, from the revision k.next. It ends with ctx, when the watch
// does, or behind the revision until, if that is not 0.
func (k *kv) follow(ctx context.Context, client int, until int64) error {
	next, err := k.see(ctx, client, k.next, until)
	k.next = next
	return err
}

// resume repeatedly watches for a moment from an old revision. So it sees past events, and then new
// ones.
func (k *kv) resume(ctx context.Context, client int) {
	r := rand.New(rand.NewPCG(k.Seed, uint64(k.Life)))
	for ctx.Err() == nil {
		sleep(ctx, upTo(r, min(100*k.Pace, k.rest(15*time.Second))))
		try, cancel := context.WithTimeout(ctx, time.Second)
		if answer, err := k.etcd.Get(try, kvPrefix); err == nil {
			at := answer.Header.Revision
			k.see(try, client, max(1, at-r.Int64N(200)), at+20)
		}
		cancel()
	}
}

// see watches from one revision until another, or until it cannot, and returns the revision after
// the last one that it saw.
func (k *kv) see(ctx context.Context, client int, from, until int64) (next int64, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	k.rec.Note(history.Op{Client: client, Kind: judge.Watch, N: from, Result: history.OK})
	for answer := range k.etcd.Watch(clientv3.WithRequireLeader(ctx), kvPrefix, clientv3.WithPrefix(), clientv3.WithRev(from)) {
		if answer.CompactRevision > 0 { // whoever was away for long begins anew
			return answer.CompactRevision, answer.Err()
		}
		if err := answer.Err(); err != nil {
			return from, err
		}
		if len(answer.Events) == 0 {
			continue
		}
		o := history.Op{Client: client, Kind: judge.WatchResponse, Result: history.OK}
		for _, e := range answer.Events {
			value := string(e.Kv.Value)
			if e.Type == mvccpb.Event_DELETE {
				value = ""
			}
			o.N = e.Kv.ModRevision
			o.Items = append(o.Items, judge.Event(o.N, string(e.Kv.Key), value))
		}
		k.rec.Note(o)
		from = o.N + 1
		if until != 0 && o.N >= until {
			return from, nil
		}
	}
	return from, errors.New("the watch has ended")
}
