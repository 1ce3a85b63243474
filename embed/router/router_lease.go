package router

import (
	"context"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/embed/internal/inprocess"
)

// An epochLease closes its keep-alive channels when the data is replaced, so that a concurrency.Session ends at once.
type epochLease struct {
	clientv3.Lease // for all other calls
	router         *Router
	newLessor      func() clientv3.Lease

	mu     sync.Mutex
	closed bool
	epoch  context.Context
	lessor clientv3.Lease // renews the leases of epoch; nil before the first KeepAlive
	detach func() bool    // from epoch
}

func (rt *Router) newLease(service pb.LeaseClient, c *clientv3.Client) *epochLease {
	newLessor := func() clientv3.Lease {
		return clientv3.NewLeaseFromLeaseClient(service, c, inprocess.FirstKeepAliveTimeout)
	}
	return &epochLease{Lease: newLessor(), router: rt, newLessor: newLessor}
}

func (l *epochLease) KeepAlive(ctx context.Context, id clientv3.LeaseID) (<-chan *clientv3.LeaseKeepAliveResponse, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return l.Lease.KeepAlive(ctx, id) // fails as on any closed client
	}
	if l.lessor == nil || l.epoch.Err() != nil {
		lessor := l.newLessor()
		l.lessor = lessor
		l.epoch = l.router.leaseEpoch.current()
		l.detach = context.AfterFunc(l.epoch, func() {
			l.mu.Lock() // a lessor that is closed during its first KeepAlive never closes that channel
			defer l.mu.Unlock()
			lessor.Close()
		})
	}
	return l.lessor.KeepAlive(ctx, id)
}

func (l *epochLease) Close() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.closed = true
	if l.lessor != nil {
		l.detach()
		l.lessor.Close()
	}
	return l.Lease.Close()
}
