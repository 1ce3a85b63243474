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
	mostCopies = 1000            // how many services may have a local copy; for the others, each query reads the cluster
	copyLasts  = 2 * time.Minute // package recipes closes an unused copy within this time
	mostAsks   = 256             // how many queries may wait for the cluster at once
)

// found is the result of looking up a service or an election.
type found struct {
	table        // the endpoints that may appear in an answer
	exists bool  // an instance is registered, or the election has a leader
	stale  bool  // the result may be outdated
	err    error // why the lookup failed
}

// cluster reads services and elections.
type cluster struct {
	node Node
	asks chan struct{} // holds one value for each query that waits for the cluster

	mu     sync.Mutex
	most   int
	copies map[string]*serviceCopy // keyed by the name in the query
}

// instances is what a serviceCopy uses of a recipes.Service.
type instances interface {
	Turn() uint64
	List() ([]recipes.Instance, recipes.Freshness)
}

type serviceCopy struct {
	name    string
	service instances
	read    time.Time // guarded by cluster.mu

	mu    sync.Mutex
	epoch uint64 // the epoch of the service that found reflects; 0 before the first query
	found found
}

// look returns the instances. It reads them only if they have changed, since a service may have thousands.
func (s *serviceCopy) look() found {
	epoch := s.service.Turn() // before List, so that a change in between is read again
	s.mu.Lock()
	defer s.mu.Unlock()
	if epoch != s.epoch || epoch == 0 {
		all, fresh := s.service.List()
		s.epoch, s.found = epoch, found{table: tableOf(all), exists: len(all) > 0, stale: !fresh.StaleSince.IsZero()}
	}
	return s.found
}

func newCluster(n Node) *cluster {
	return &cluster{node: n, asks: make(chan struct{}, mostAsks), most: mostCopies, copies: map[string]*serviceCopy{}}
}

// service returns the instances of a service. It reads them from a local copy, which also works
// without a majority. If the limit of copies is reached, it reads from the cluster instead.
func (c *cluster) service(ctx context.Context, asked, name string) (f found) {
	if s := c.copyOf(asked, name); s != nil {
		return s.look()
	}
	if name != "" {
		f.err = c.ask(ctx, func() error {
			info, err := c.node.Recipes().Service(name).Info(ctx)
			f.table, f.exists = tableOf(info.Instances), len(info.Instances) > 0
			return err
		})
	}
	return f
}

// copyOf returns the local copy of a service, or nil. asked is the name in the query, and name is
// the matching service, or "" if there is none. A new copy is made only for a service that exists.
// An existing copy is still used after the service's keys have gone: after a restore, the copy
// keeps the instances until they have registered again.
func (c *cluster) copyOf(asked, name string) *serviceCopy {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	s := c.copies[asked]
	if s == nil || (name != "" && name != s.name) {
		if name == "" {
			return nil
		}
		if s == nil && len(c.copies) >= c.most {
			maps.DeleteFunc(c.copies, func(_ string, s *serviceCopy) bool { return now.Sub(s.read) > copyLasts })
			if len(c.copies) >= c.most {
				return nil
			}
		}
		s = &serviceCopy{name: name, service: c.node.Recipes().Service(name)}
		c.copies[asked] = s
	}
	s.read = now
	return s
}

// leader returns the leader of an election. It asks a majority each time, because a node that is
// cut off must not send clients to a former leader.
func (c *cluster) leader(ctx context.Context, _, name string) (f found) {
	if name == "" {
		return f
	}
	var info recipes.ElectionInfo
	f.err = c.ask(ctx, func() (err error) {
		info, err = c.node.Recipes().Election(name).Info(ctx)
		return err
	})
	f.exists = info.Leader != nil
	if !f.exists {
		return f
	}
	e := endpointIn(info.Leader.Value)
	if !e.hasHost() {
		e.ip, e.machine = addressOf(c.node.Status(), info.Leader.Node), true
	}
	if e.hasHost() {
		f.table = newTable([]endpoint{e})
	}
	return f
}

// cutOff reports whether the node's quorum check has lapsed. The call also renews that check, so an otherwise idle node
// notices a partition sooner.
func (c *cluster) cutOff() bool {
	m := c.node.Recipes().Majority()
	return m.Err != nil && !m.Proven.IsZero() // until the first quorum check succeeds, reads wait for it
}

// ask runs a read that needs a majority. Such reads block while there is no majority. So ask limits
// their number, to leave capacity for the queries that a local copy can answer.
func (c *cluster) ask(ctx context.Context, read func() error) error {
	if c.cutOff() {
		return errors.New(noMajority)
	}
	select {
	case c.asks <- struct{}{}:
		defer func() { <-c.asks }()
	default:
		return errors.New("too many queries wait for the cluster")
	}
	switch err := read(); {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return errors.New(noMajority)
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
