package recipes

import (
	"context"
	"iter"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/recipes/internal/line"
)

// ServiceOptions for Service; the zero value is usable.
type ServiceOptions struct {
	// Zone is the location of this process. Instances of the same Zone are picked while any of
	// them serves, otherwise all. If empty, zones do not matter.
	Zone string

	// Endpoints says that the service is a target of etcd's own client/v3/naming/endpoints,
	// whose instances an endpoints.Manager has written.
	Endpoints bool
}

// A Service is a local copy of the instances of one service. Reads use only that copy: they
// take no lock and ask nobody. One watch keeps it up to date for the whole process. Make as
// many handles as you like. A copy that nobody reads for a minute or two is closed, and the
// next read opens it again.
//
// Errors never empty the copy. While the cluster does not answer, the last known instances
// stay, marked as stale. The first read waits for the cluster for up to a second. After that it
// gets what is on the disk of the member that was asked, also marked as stale.
//
// If the cluster is recreated or restored, running processes register again. Until an instance has
// done so, it is still listed and marked as stale. That lasts for the client's TTL, but at least 10
// s.
type Service struct {
	c      *Client
	name   string
	prefix string
	zone   string
	copy   line.Reader[shown]
	turn   atomic.Uint64 // counts picks, for RoundRobin
}

// Freshness says how current a local copy is.
type Freshness struct {
	// Revision of the cluster's store that the copy shows. It goes back only if the cluster's data
	// did, for example after a restore.
	Revision int64

	// StaleSince is the time from which the copy may be outdated; zero while it follows the
	// cluster. A copy is stale whenever [Client.Majority] has an error.
	StaleSince time.Time

	// Err says why the copy does not follow the cluster; nil while it does.
	Err error
}

// Service returns the service of that name, which may be any 1 to 255 bytes. A bad name is
// reported by Pick, and by Freshness.Err.
func (c *Client) Service(name string, opts ...ServiceOptions) *Service {
	s := &Service{c: c, name: name, prefix: line.Service.Prefix(name)}
	s.copy.Open, s.copy.Err = s.open, checkName("service", name)
	s.turn.Store(uint64(rand.Uint32())) // so that processes which start together begin with different ones
	if len(opts) > 0 {
		s.zone = opts[0].Zone
		if opts[0].Endpoints && s.copy.Err == nil {
			s.prefix, s.copy.Err = targetPrefix(name)
		}
	}
	return s
}

// List returns all instances, sorted by ID, including those that do not serve, and how current
// they are. The slice is yours. The instances' Metadata is shared: do not change it.
func (s *Service) List() ([]Instance, Freshness) {
	now := s.copy.Look()
	return list(now.Data.records), Freshness(now.Fresh)
}

// Watch yields the result of List now, and again after each change. If changes follow quickly
// it may skip all but the last. It ends with ctx, or when the client is closed; then the last
// Freshness has ErrClosed.
func (s *Service) Watch(ctx context.Context) iter.Seq2[[]Instance, Freshness] {
	return func(yield func([]Instance, Freshness) bool) {
		for now := range s.copy.Watch(ctx) {
			if !yield(list(now.Data.records), Freshness(now.Fresh)) {
				return
			}
		}
	}
}

// open returns the service's copy, for one more user.
func (s *Service) open() *line.Copy[shown] {
	cp := line.OpenView(s.c.engine, s.prefix, func(v *line.View) *line.Copy[shown] {
		return newCatalog(v, s.name, max(s.c.opt.TTL, DefaultTTL)).copy
	})
	cp.Contents.(*catalog).serve(s.zone)
	return cp
}

// targetPrefix returns where etcd's endpoints.Manager keeps a target.
func targetPrefix(target string) (string, error) {
	if strings.HasPrefix(target+"/", line.Root) {
		return "", instanceError("the target "+target+" is refused", "keys under "+line.Root+" belong to the recipes", "leave out Endpoints to read a service that was registered here")
	}
	return target + "/", nil
}
