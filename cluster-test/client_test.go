package clustertest

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"

	"github.com/quorate/quorate/node/nodetest"
)

// A behaviour is something that programs do with an etcd client; it says what came of it,
// in words that are the same on every server. Its keys begin with at.
type behaviour func(ctx context.Context, c *clientv3.Client, at string) string

// TestClientBehaviours: the client in process, one on etcd.sock and one on a stock server
// do the same. What differs is documented at node.Node.Etcd.
func TestClientBehaviours(t *testing.T) {
	t.Parallel()
	n := nodetest.New(t)
	clients := map[string]*clientv3.Client{"in process": n.Etcd(), "etcd.sock": dialSocket(t, n.Status().Etcd.Socket), "stock": startStock(t).dial()}
	for name, does := range behaviours {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			compare(t, clients, name, does)
		})
	}
}

func compare(t *testing.T, clients map[string]*clientv3.Client, name string, does behaviour) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	var all sync.WaitGroup
	var mu sync.Mutex
	outcomes := map[string]string{}
	for who, c := range clients {
		all.Go(func() {
			o := does(ctx, c, strings.ReplaceAll(name, " ", "-")+"/"+strings.ReplaceAll(who, " ", "-")+"/")
			mu.Lock()
			defer mu.Unlock()
			outcomes[who] = strings.ReplaceAll(o, strings.ReplaceAll(who, " ", "-"), "WHO")
		})
	}
	all.Wait()
	if outcomes["in process"] != outcomes["stock"] || outcomes["etcd.sock"] != outcomes["stock"] || outcomes["stock"] == "" {
		t.Errorf("%s\nin process: %s\netcd.sock:  %s\nstock:      %s", name, outcomes["in process"], outcomes["etcd.sock"], outcomes["stock"])
	}
}

func dialSocket(t *testing.T, socket string) *clientv3.Client {
	t.Helper()
	c, err := clientv3.New(clientv3.Config{Endpoints: []string{"unix://" + socket}, DialTimeout: patience, Logger: zap.NewNop()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

// failure is what programs see in an error: its text, and whether their own time was over.
func failure(err error) string {
	return fmt.Sprintf("error %v, deadline %v, cancelled %v", err, errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled))
}

func ended(w clientv3.WatchChan) string {
	for r := range w {
		if r.Err() != nil {
			return fmt.Sprintf("ended with %v, compacted %v", r.Err(), r.CompactRevision != 0)
		}
	}
	return "ended without a word"
}

var behaviours = map[string]behaviour{
	"writes into the keys of a page": func(ctx context.Context, c *clientv3.Client, at string) string {
		var found []string
		for _, k := range []string{"a", "b", "c"} {
			c.Put(ctx, at+k, k)
		}
		for next := at; ; {
			r, err := c.Get(ctx, next, clientv3.WithRange(clientv3.GetPrefixRangeEnd(at)), clientv3.WithKeysOnly(), clientv3.WithLimit(1))
			if err != nil || len(r.Kvs) == 0 {
				return fmt.Sprint(found, err)
			}
			key := r.Kvs[0].Key
			found = append(found, string(key))
			key[len(key)-1]++
			next = string(key)
			if one, err := c.Get(ctx, found[len(found)-1]); err != nil || len(one.Kvs) != 1 {
				return fmt.Sprintf("%s is gone", found[len(found)-1])
			}
		}
	},
	"makes halves of a client": func(ctx context.Context, c *clientv3.Client, at string) string {
		kv := clientv3.NewKV(c)
		leases := clientv3.NewLease(c)
		watcher := clientv3.NewWatcher(c)
		defer leases.Close()
		defer watcher.Close()
		w := watcher.Watch(ctx, at, clientv3.WithPrefix(), clientv3.WithPrevKV(), clientv3.WithCreatedNotify())
		created := <-w
		l, err := leases.Grant(ctx, 60)
		if err != nil {
			return failure(err)
		}
		_, put := kv.Put(ctx, at+"a", "1", clientv3.WithLease(l.ID))
		alive, err := leases.KeepAliveOnce(ctx, l.ID)
		if err != nil {
			return failure(err)
		}
		_, revoked := leases.Revoke(ctx, l.ID)
		first, second := <-w, <-w
		members, err := clientv3.NewCluster(c).MemberList(ctx)
		if err != nil {
			return failure(err)
		}
		status, err := clientv3.NewMaintenance(c).Status(ctx, c.Endpoints()[0])
		if err != nil {
			return failure(err)
		}
		return fmt.Sprint(created.Created, put, alive.TTL, revoked, first.Events[0].Type, second.Events[0].Type, string(second.Events[0].PrevKv.Value), len(members.Members), status.IsLearner)
	},
	"reads in parts": func(ctx context.Context, c *clientv3.Client, at string) string {
		for i := range 25 {
			c.Put(ctx, fmt.Sprintf("%s%02d", at, i), "v")
		}
		parts, err := c.GetStream(ctx, at, clientv3.WithPrefix(), clientv3.WithKeysOnly())
		if err != nil {
			return failure(err)
		}
		r, err := clientv3.GetStreamToGetResponse(parts)
		if err != nil {
			return failure(err)
		}
		return fmt.Sprint(len(r.Kvs), r.Count, r.More, string(r.Kvs[24].Key))
	},
	"reads in parts, sorted": func(ctx context.Context, c *clientv3.Client, at string) string {
		parts, err := c.GetStream(ctx, at, clientv3.WithPrefix(), clientv3.WithSort(clientv3.SortByValue, clientv3.SortDescend))
		if err != nil {
			return "at once: " + failure(err)
		}
		_, err = clientv3.GetStreamToGetResponse(parts)
		return "with the parts: " + failure(err)
	},
	"asks for what cannot be": func(ctx context.Context, c *clientv3.Client, at string) string {
		done, cancel := context.WithCancel(ctx)
		cancel()
		late, stop := context.WithTimeout(ctx, time.Nanosecond)
		defer stop()
		put := clientv3.OpPut(at, "")
		many := make([]clientv3.Op, 1281) // above the limits of a member and of a stock server
		for i := range many {
			many[i] = clientv3.OpPut(fmt.Sprint(at, i), "")
		}
		var got []string
		for _, do := range []func() error{
			func() error { _, err := c.Get(ctx, ""); return err },
			func() error { _, err := c.Get(ctx, at, clientv3.WithRev(1<<40)); return err },
			func() error { _, err := c.Put(ctx, at, "", clientv3.WithLease(12345)); return err },
			func() error { _, err := c.Put(ctx, at+"none", "", clientv3.WithIgnoreValue()); return err },
			func() error { _, err := c.Put(ctx, at, strings.Repeat("x", 1800<<10)); return err },
			func() error { _, err := c.Txn(ctx).Then(put, put).Commit(); return err },
			func() error { _, err := c.Txn(ctx).Then(many...).Commit(); return err },
			func() error { _, err := c.Compact(ctx, 1<<40); return err },
			func() error { _, err := c.Revoke(ctx, 12345); return err },
			func() error { _, err := c.KeepAliveOnce(ctx, 12345); return err },
			func() error { _, err := c.Grant(ctx, 1<<40); return err },
			func() error { _, err := c.HashKV(ctx, c.Endpoints()[0], 1<<40); return err },
			func() error { _, err := c.MoveLeader(ctx, 12345); return err },
			func() error { _, err := c.Get(done, at); return err },
			func() error { _, err := c.Put(done, at, ""); return err },
			func() error { _, err := c.Get(late, at); return err },
			func() error { _, err := c.Put(late, at, ""); return err },
		} {
			got = append(got, failure(do()))
		}
		return strings.Join(got, "\n")
	},
	"watches what is gone": func(ctx context.Context, c *clientv3.Client, at string) string {
		for range 3 {
			c.Put(ctx, at, "v")
		}
		r, err := c.Get(ctx, at)
		if err != nil {
			return failure(err)
		}
		if _, err := c.Compact(ctx, r.Header.Revision); err != nil && !errors.Is(err, rpctypes.ErrCompacted) {
			return failure(err)
		}
		_, past := c.Get(ctx, at, clientv3.WithRev(1))
		return failure(past) + "; " + ended(c.Watch(ctx, at, clientv3.WithRev(1)))
	},
	"ends a watch and a keep-alive": func(ctx context.Context, c *clientv3.Client, at string) string {
		l, err := c.Grant(ctx, 60)
		if err != nil {
			return failure(err)
		}
		mine, cancel := context.WithCancel(ctx)
		defer cancel()
		w := c.Watch(mine, at, clientv3.WithCreatedNotify())
		<-w
		alive, err := c.KeepAlive(mine, l.ID)
		if err != nil {
			return failure(err)
		}
		r := <-alive
		cancel()
		for range alive {
		}
		gone, err := c.KeepAlive(ctx, 12345)
		_, open := <-gone
		return fmt.Sprint(ended(w), r.TTL, open, err)
	},
	"locks, elects and transacts": func(ctx context.Context, c *clientv3.Client, at string) string {
		s, err := concurrency.NewSession(c, concurrency.WithTTL(60))
		if err != nil {
			return failure(err)
		}
		defer s.Close()
		m := concurrency.NewMutex(s, at+"lock")
		lock := m.Lock(ctx)
		again := concurrency.NewMutex(s, at+"lock").TryLock(ctx)
		e := concurrency.NewElection(s, at+"post")
		campaign := e.Campaign(ctx, "me")
		leader, err := e.Leader(ctx)
		if err != nil {
			return failure(err)
		}
		r, err := concurrency.NewSTM(c, func(tx concurrency.STM) error { tx.Put(at+"n", tx.Get(at+"n")+"1"); return nil })
		if err != nil {
			return failure(err)
		}
		return fmt.Sprint(lock, again, campaign, string(leader.Kvs[0].Value), r.Succeeded, m.Unlock(ctx), e.Resign(ctx))
	},
}
