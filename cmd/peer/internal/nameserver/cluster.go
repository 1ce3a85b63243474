package nameserver

import (
	"context"
	"errors"
	"maps"
	"net/netip"
	"net/url"
	"sync"
	"time"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

const (
	maxCachedServices = 1000            // for other services, each query reads the cluster
	cacheIdleTimeout  = 2 * time.Minute // package recipes closes an unused cache within this time
	maxQuorumReads    = 256             // queries that may wait for the cluster at once
)

// lookupResult is the result of looking up a service or an election.
type lookupResult struct {
	table        // the endpoints that may appear in an answer
	exists bool  // an instance is registered, or the election has a leader
	stale  bool  // the result may be outdated
	err    error // why the lookup failed
}

// cluster reads services and elections.
type cluster struct {
	node  Node
	reads chan struct{} // semaphore for quorum reads

	mu        sync.Mutex
	maxCaches int
	caches    map[string]*serviceCache // keyed by the name in the query
}

// instanceLister is what a serviceCache uses of a recipes.Service.
type instanceLister interface {
	Generation() uint64
	List() ([]recipes.Instance, recipes.Freshness)
}

type serviceCache struct {
	name     string
	service  instanceLister
	lastUsed time.Time // guarded by cluster.mu

	mu     sync.Mutex
	epoch  uint64 // the service's epoch that result reflects; 0 before the first query
	result lookupResult
}

// load returns the instances. It reads them only if they have changed, since a service may have thousands.
func (s *serviceCache) load() lookupResult {
	epoch := s.service.Generation() // before List, so that a change in between is read again
	s.mu.Lock()
	defer s.mu.Unlock()
	if epoch != s.epoch || epoch == 0 {
		all, fresh := s.service.List()
		s.epoch = epoch
		s.result = lookupResult{table: tableOf(all), exists: len(all) > 0, stale: !fresh.StaleSince.IsZero()}
	}
	return s.result
}

func newCluster(n Node) *cluster {
	return &cluster{node: n, reads: make(chan struct{}, maxQuorumReads), maxCaches: maxCachedServices, caches: map[string]*serviceCache{}}
}

// lookupService returns the instances of a service from the cache, which also works without quorum. If the cache is
// full, it reads from the cluster instead.
func (c *cluster) lookupService(ctx context.Context, qname, name string) (res lookupResult) {
	if s := c.cacheFor(qname, name); s != nil {
		return s.load()
	}
	if name != "" {
		res.err = c.quorumRead(ctx, func() error {
			info, err := c.node.Recipes().Service(name).Info(ctx)
			res.table, res.exists = tableOf(info.Instances), len(info.Instances) > 0
			return err
		})
	}
	return res
}

// cacheFor returns the cache of a service, or nil. name is the service that matches qname, or "" if there is none. A
// cache is created only for a service that exists, but is still used after the service's keys are gone: after a
// restore, it keeps the instances until they have registered again.
func (c *cluster) cacheFor(qname, name string) *serviceCache {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	s := c.caches[qname]
	if s == nil || (name != "" && name != s.name) {
		if name == "" {
			return nil
		}
		if s == nil && len(c.caches) >= c.maxCaches {
			maps.DeleteFunc(c.caches, func(_ string, s *serviceCache) bool { return now.Sub(s.lastUsed) > cacheIdleTimeout })
			if len(c.caches) >= c.maxCaches {
				return nil
			}
		}
		s = &serviceCache{name: name, service: c.node.Recipes().Service(name)}
		c.caches[qname] = s
	}
	s.lastUsed = now
	return s
}

// lookupLeader returns the leader of an election. It makes a quorum read each time, because a partitioned node must not
// send clients to a former leader.
func (c *cluster) lookupLeader(ctx context.Context, _, name string) (res lookupResult) {
	if name == "" {
		return res
	}
	var info recipes.ElectionInfo
	res.err = c.quorumRead(ctx, func() (err error) {
		info, err = c.node.Recipes().Election(name).Info(ctx)
		return err
	})
	res.exists = info.Leader != nil
	if !res.exists {
		return res
	}
	e := parseEndpoint(info.Leader.Value)
	if !e.hasHost() {
		e.ip, e.machine = addressOf(c.node.Status(), info.Leader.Node), true
	}
	if e.hasHost() {
		res.table = newTable([]endpoint{e})
	}
	return res
}

// isPartitioned reports whether the node's quorum check has lapsed. The call also renews that check, so an otherwise
// idle node notices a partition sooner.
func (c *cluster) isPartitioned() bool {
	m := c.node.Recipes().Majority()
	return m.Err != nil && !m.Proven.IsZero() // until the first quorum check succeeds, reads wait for it
}

// quorumRead runs a read that needs quorum. Such reads block during an outage, so it limits their number, to leave
// capacity for queries that the cache can answer.
func (c *cluster) quorumRead(ctx context.Context, read func() error) error {
	if c.isPartitioned() {
		return errors.New(noQuorumNote)
	}
	select {
	case c.reads <- struct{}{}:
		defer func() { <-c.reads }()
	default:
		return errors.New("too many queries wait for the cluster")
	}
	switch err := read(); {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return errors.New(noQuorumNote)
	}
	return errors.New("the cluster cannot be read; see peer status")
}

// ownAddress returns the address at which the other nodes reach this one, if it is known.
func (c *cluster) ownAddress() netip.Addr {
	s := c.node.Status()
	return addressOf(s, s.ID)
}

// addressOf returns the address at which the other nodes reach a node, if it is known.
func addressOf(s node.Status, id string) netip.Addr {
	for _, m := range s.Members {
		if m.ID != id || id == "" {
			continue
		}
		if at, err := netip.ParseAddrPort(m.Address); err == nil {
			return at.Addr().Unmap()
		}
		if u, err := url.Parse(m.PeerURL); err == nil {
			ip, _ := netip.ParseAddr(u.Hostname())
			return ip.Unmap()
		}
	}
	return netip.Addr{}
}
