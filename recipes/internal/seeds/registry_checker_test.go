//go:build full

package seeds_test

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

const mailKeys = allKeys + "svc/mail/"

// A registryChecker records a service's history through a fault-free watch, and checks all observations against it.
type registryChecker struct {
	t *testing.T
	v *nodetest.VirtualNode

	mu      sync.Mutex
	keys    map[string]storedInstance
	history []serviceState    // in the order of revisions
	closed  map[string]int64  // by ID: at what revision it was gone permanently
	open    map[string]bool   // by ID: registered, and nobody has asked to close it
	lastKey map[string]string // by ID: its newest key
	moved   int               // how often an instance changed its key
	seen    []observation
}

// storedInstance is one key's instance.
type storedInstance struct {
	id, key string
	text    string // all that matters of the instance
	turn    int    // counts the updates of its registration
	created int64
	lease   int64
}

// A serviceState is the service at one revision, by instance ID.
type serviceState struct {
	rev int64
	now map[string]storedInstance
}

// An observation is a state that a process's cache returned.
type observation struct {
	who  string
	rev  int64
	list string
}

func newRegistryChecker(w *world) *registryChecker {
	c := &registryChecker{
		t:       w.t,
		v:       w.v,
		keys:    map[string]storedInstance{},
		closed:  map[string]int64{},
		open:    map[string]bool{},
		lastKey: map[string]string{},
		history: []serviceState{{}},
	}
	ctx, cancel := context.WithCancel(context.Background())
	var done sync.WaitGroup
	ch := c.v.Server().Watch(ctx, mailKeys, clientv3.WithPrefix())
	done.Go(func() {
		for r := range ch {
			if err := r.Err(); err != nil {
				c.t.Errorf("the checker's watch: %v", err)
			}
			c.apply(r.Events)
		}
	})
	w.t.Cleanup(func() { cancel(); done.Wait() })
	return c
}

// apply applies events, and checks every revision.
func (c *registryChecker) apply(events []*clientv3.Event) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for i, e := range events {
		key := string(e.Kv.Key)
		if e.Type == mvccpb.Event_DELETE {
			delete(c.keys, key)
		} else {
			p := read(e.Kv)
			if rev, ok := c.closed[p.id]; ok && e.Kv.ModRevision > rev {
				c.t.Errorf("%s came back at revision %d, after it was closed at %d: %s", p.id, e.Kv.ModRevision, rev, key)
			}
			if was := c.lastKey[p.id]; was != "" && was != key {
				c.moved++
			}
			c.lastKey[p.id], c.keys[key] = key, p
		}
		if i+1 == len(events) || events[i+1].Kv.ModRevision != e.Kv.ModRevision {
			c.recordRevision(e.Kv.ModRevision)
		}
	}
}

// recordRevision appends a state to the history.
func (c *registryChecker) recordRevision(rev int64) {
	was, now := c.history[len(c.history)-1].now, map[string]storedInstance{}
	for _, p := range c.keys {
		if o, ok := now[p.id]; !ok || o.created < p.created {
			now[p.id] = p
		}
	}
	for id, p := range was {
		n, ok := now[id]
		if ok && n.turn < p.turn {
			c.t.Errorf("%s went back at revision %d: from %s to %s", id, rev, p.text, n.text)
		}
		if !ok && c.open[id] && c.leaseLives(p.lease) {
			c.t.Errorf("%s was gone at revision %d, though nobody closed it and its lease lives", id, rev)
		}
	}
	c.history = append(c.history, serviceState{rev, now})
}

func (c *registryChecker) leaseLives(id int64) bool {
	r, err := c.v.Server().TimeToLive(context.Background(), clientv3.LeaseID(id))
	return err == nil && r.TTL > 0
}

func read(kv *mvccpb.KeyValue) storedInstance {
	var v struct {
		ID, Addr, Zone string
		Weight         int
		NotServing     bool `json:"not_serving"`
		Metadata       map[string]string
	}
	if err := json.Unmarshal(kv.Value, &v); err != nil {
		panic(err)
	}
	in := recipes.Instance{Service: "mail", ID: v.ID, Addr: v.Addr, Zone: v.Zone, Weight: v.Weight, NotServing: v.NotServing, Metadata: v.Metadata}
	return storedInstance{id: v.ID, key: string(kv.Key), text: textOf(in), turn: turnOf(in), created: kv.CreateRevision, lease: kv.Lease}
}

func textOf(in recipes.Instance) string { return fmt.Sprintf("%+v", in) }

func turnOf(in recipes.Instance) (n int) {
	fmt.Sscan(in.Metadata["turn"], &n)
	return n
}

// observe records a cache's state. It is checked at the end, when the history is complete.
func (c *registryChecker) observe(who string, list []recipes.Instance, f recipes.Freshness) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if (f.Err == nil) != f.StaleSince.IsZero() {
		c.t.Errorf("%s is stale since %v because of %v", who, f.StaleSince, f.Err)
	}
	c.seen = append(c.seen, observation{who, f.Revision, sorted(list)})
}

func sorted(list []recipes.Instance) string {
	var texts []string
	for _, in := range list {
		texts = append(texts, textOf(in))
	}
	slices.Sort(texts)
	return strings.Join(texts, "\n")
}

func (p serviceState) String() string {
	var texts []string
	for _, x := range p.now {
		texts = append(texts, x.text)
	}
	slices.Sort(texts)
	return strings.Join(texts, "\n")
}

// at is the service at a revision.
func (c *registryChecker) at(rev int64) serviceState {
	i, found := slices.BinarySearchFunc(c.history, rev, func(p serviceState, rev int64) int { return int(p.rev - rev) })
	if !found {
		i--
	}
	return c.history[i]
}

// checkObservations checks that each observation equals the service at its revision, and that no cache's revision
// decreased.
func (c *registryChecker) checkObservations() {
	c.mu.Lock()
	defer c.mu.Unlock()
	last := map[string]int64{}
	for _, s := range c.seen {
		if s.rev < last[s.who] {
			c.t.Errorf("the cache of %s regressed from revision %d to %d", s.who, last[s.who], s.rev)
		}
		last[s.who] = s.rev
		if s.rev == 0 && s.list == "" {
			continue // nothing was known yet
		}
		if want := c.at(s.rev).String(); s.list != want {
			c.t.Errorf("%s saw at revision %d:\n%s\nbut there was:\n%s", s.who, s.rev, s.list, want)
		}
	}
}

// registered records whether an instance is registered, and so must not vanish.
func (c *registryChecker) registered(id string, is bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.open[id] = is
}

// checkClosed checks that an instance has no key after a confirmed Close, and records the revision.
func (c *registryChecker) checkClosed(id string) {
	r, err := c.v.Server().Get(context.Background(), mailKeys, clientv3.WithPrefix())
	if err != nil {
		c.t.Errorf("read the service: %v", err)
		return
	}
	for _, kv := range r.Kvs {
		if read(kv).id == id {
			c.t.Errorf("%s is closed, but %s exists", id, kv.Key)
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.closed[id] = r.Header.Revision
}

// end allows all instances to vanish from now on, and returns the number of moves.
func (c *registryChecker) end() (moved int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	clear(c.open)
	return c.moved
}
