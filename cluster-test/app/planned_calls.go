package app

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/go-zookeeper/zk"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/schedule"
	"github.com/quorate/quorate/recipes/setting"
)

// errOf drops a call's result.
func errOf[T any](_ T, err error) error { return err }

func (p path) useEtcd(c *clientv3.Client) {
	key := "planned/" + p.id
	p.repeatEvery(1, "Put", func(ctx context.Context) error { return errOf(c.Put(ctx, key, "v")) })
	p.repeatEvery(5, "Txn that requires a leader", func(ctx context.Context) error {
		return errOf(c.Txn(clientv3.WithRequireLeader(ctx)).Then(clientv3.OpPut(key, "v")).Commit())
	})
	p.repeatEvery(5, "reading Txn", func(ctx context.Context) error { return errOf(c.Txn(ctx).Then(clientv3.OpGet(key)).Commit()) })
	p.repeat("Get", func(ctx context.Context) error { return errOf(c.Get(clientv3.WithRequireLeader(ctx), key)) })
	p.repeat("Grant and Revoke", func(ctx context.Context) error {
		lease, err := c.Grant(ctx, 60)
		if err != nil {
			return err
		}
		return errors.Join(errOf(c.KeepAliveOnce(ctx, lease.ID)), errOf(c.Revoke(ctx, lease.ID)))
	})
	p.runForever("Watch", func(ctx context.Context) error { return watchVersions(ctx, c, key) })
	p.runForever("Watch that requires a leader", func(ctx context.Context) error { return watchVersions(clientv3.WithRequireLeader(ctx), c, key) })
	p.runForever("Session", func(ctx context.Context) error {
		s, err := concurrency.NewSession(c, concurrency.WithTTL(5), concurrency.WithContext(ctx))
		if err == nil {
			<-s.Done()
		}
		return err
	})
}

// watchVersions watches a key until the watch ends, or misses or repeats a version.
func watchVersions(ctx context.Context, c *clientv3.Client, key string) error {
	var last int64
	for r := range c.Watch(ctx, key) {
		if r.Err() != nil {
			return r.Err()
		}
		for _, e := range r.Events {
			if last != 0 && e.Kv.Version != last+1 {
				return fmt.Errorf("version %d follows version %d", e.Kv.Version, last)
			}
			last = e.Kv.Version
		}
	}
	return nil
}

func (p path) useRecipes(c *recipes.Client) {
	hold := func(ctx context.Context, _ *recipes.Held) error { <-ctx.Done(); return context.Cause(ctx) }
	pass := func(context.Context, *recipes.Held) error { return nil }
	shortest := recipes.LockOptions{TTL: 2500 * time.Millisecond} // that the guarantee covers
	p.runForever("lock", func(ctx context.Context) error { return c.Mutex(p.id, shortest).Do(ctx, hold) })
	p.runForever("election", func(ctx context.Context) error {
		l, err := c.Election(p.id).Campaign(ctx, p.id)
		if err != nil {
			return err
		}
		return hold(l.Context(ctx), nil)
	})
	p.repeat("Mutex.Do", func(ctx context.Context) error { return c.Mutex("shared-"+p.name).Do(ctx, pass) })
	p.repeat("RWMutex.RDo", func(ctx context.Context) error { return c.RWMutex("read-"+p.name).RDo(ctx, pass) })
	p.repeat("Semaphore.Do", func(ctx context.Context) error { return c.Semaphore("shared", 3).Do(ctx, 1, pass) })
	p.useQueue(c)
	p.useTopic(c)

	value := setting.New(c, p.id, 0)
	p.repeat("Setting.Set", func(ctx context.Context) error { return errOf(value.Set(ctx, rand.Int())) })
	p.runForever("Setting.Watch", func(ctx context.Context) error {
		for _, err := range value.Watch(ctx) {
			if err != nil {
				return err
			}
		}
		return nil
	})
	p.runForever("schedule", func(ctx context.Context) error {
		return schedule.Run(ctx, c, p.id, schedule.Every(10*time.Second), func(context.Context, *schedule.Job) error { return nil })
	})
	p.runForever("registration", func(ctx context.Context) error {
		me, err := c.Register(ctx, recipes.Instance{Service: p.id, Addr: "192.0.2.1:1"})
		if err != nil {
			return err
		}
		defer me.Close(ctx)
		listed := false
		for list := range c.Service(p.id).Watch(ctx) {
			if listed && len(list) == 0 {
				return errors.New("the instance is not listed")
			}
			listed = len(list) > 0
		}
		return nil
	})
}

// redelivered records an error if value, which this process has sent, arrives for the second time.
func (p path) redelivered(name string, seen map[int]bool, value int) {
	if seen[value] {
		p.record(name, history.Now(), errors.New("it was delivered twice"))
	}
	seen[value] = true
}

func (p path) useQueue(c *recipes.Client) {
	q, seen := recipes.NewQueue[int](c, p.id), map[int]bool{}
	p.runForever("Consume", func(ctx context.Context) error {
		return q.Consume(ctx, 1, func(_ context.Context, d *recipes.Delivery[int]) error {
			p.redelivered("item", seen, d.Value)
			return d.SetResult(d.Value)
		})
	})
	p.repeat("Enqueue and Wait", func(ctx context.Context) error {
		r, err := q.Enqueue(ctx, rand.Int(), recipes.ItemOptions{Retain: time.Minute})
		if err != nil {
			return err
		}
		return errOf(q.Wait(ctx, r.Ref))
	})
}

func (p path) useTopic(c *recipes.Client) {
	t, seen := recipes.NewTopic[int](c, p.id), map[int]bool{}
	p.repeat("Publish", func(ctx context.Context) error { return errOf(t.Publish(ctx, rand.Int())) })
	p.runForever("Subscribe", func(ctx context.Context) error {
		return t.Subscribe(ctx, "s", func(_ context.Context, m *recipes.Message[int]) error {
			p.redelivered("message", seen, m.Value)
			return nil
		})
	})
}

func (p path) useFiles(c *recipes.Client) {
	dir := filepath.Join(p.Dir, "planned-"+p.name)
	p.repeatEvery(4*slowFactor, "Files.Put", func(ctx context.Context) error {
		if err := errors.Join(os.MkdirAll(dir, 0o700), os.WriteFile(filepath.Join(dir, "f"), fmt.Append(nil, rand.Int()), 0o600)); err != nil {
			return err
		}
		return errOf(c.Files(p.id).Put(ctx, dir))
	})
}

func (p path) useHTTP(c caller) {
	request := func(method, path, body string) func(context.Context) error {
		return func(ctx context.Context) error {
			answer, err := c.send(ctx, method, path, body, nil)
			if err != nil {
				return err
			}
			defer answer.Close()
			return errOf(io.Copy(io.Discard, answer))
		}
	}
	p.repeatEvery(1, "PUT key", request("PUT", "/v1/keys/"+p.id, "v"))
	p.repeat("GET keys", request("GET", "/v1/keys?prefix="+p.id, ""))
	p.repeat("GET readyz", request("GET", "/readyz", ""))
	p.repeat("PUT setting", request("PUT", "/v1/settings/"+p.id, "1"))
	p.repeat("POST item", request("POST", "/v1/queues/"+p.id+"/items", "1"))
	p.repeat("POST message", request("POST", "/v1/topics/"+p.id+"/messages", "1"))
	for _, s := range [][3]string{
		{"POST", "/v1/locks/" + p.id}, {"POST", "/v1/semaphores/" + p.id + "?limit=1"}, {"POST", "/v1/elections/" + p.id + "?value=v"},
		{"POST", "/v1/services/" + p.id, `{"addr":"192.0.2.1:1"}`}, {"GET", "/v1/keys/" + p.id}, {"GET", "/v1/services/" + p.id},
	} {
		p.runForever(s[0]+" "+s[1], func(ctx context.Context) error {
			var header http.Header
			if s[0] == "GET" {
				header = http.Header{"Accept": {"text/event-stream"}}
			}
			answer, err := c.send(ctx, s[0], s[1], s[2], header)
			if err != nil {
				return err
			}
			defer answer.Close()
			lines := bufio.NewScanner(answer)
			for lines.Scan() {
				if strings.Contains(lines.Text(), `"lost"`) || strings.Contains(lines.Text(), `"stop"`) {
					return errors.New(lines.Text())
				}
			}
			return lines.Err()
		})
	}
}

// useZooKeeper writes an ephemeral znode, which shows that its session lasts.
func (p path) useZooKeeper() {
	p.runForever("session", func(ctx context.Context) error {
		conn, err := dialZooAt(p.AppPorts[1])
		if err != nil {
			return err
		}
		defer conn.Close()
		for conn.State() != zk.StateHasSession && ctx.Err() == nil { // the port opens after the node has started
			sleep(ctx, 100*time.Millisecond)
		}
		znode, err := conn.Create("/"+p.id, nil, zk.FlagEphemeral|zk.FlagSequence, zk.WorldACL(zk.PermAll))
		for ; err == nil && ctx.Err() == nil; sleep(ctx, rand.N(2*p.pace.Load().pause)) {
			began := history.Now()
			if _, err = conn.Set(znode, []byte("v"), -1); err == nil {
				p.record("Set", began, nil)
			}
		}
		return err
	})
}
