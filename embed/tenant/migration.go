package tenant

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/quorate/quorate/internal/space"
	"github.com/quorate/quorate/internal/wait"
)

// BegunRoot is the prefix of the import records, which show that an application has its initial data. An import writes
// one together with the data, and [Part.Begin] without any. Records are never deleted.
const BegunRoot = "/quorate/v1/members/begun/"

// An ImportState is what a node knows of that record.
type ImportState int32

const (
	ImportUnknown ImportState = iota // the store has not answered yet
	ImportMissing
	ImportThere // also for any application that is not migrating
)

// importTracker holds the ImportState of a migrating application.
type importTracker struct {
	state atomic.Int32

	mu      sync.Mutex
	changed wait.Notifier
}

func (t *importTracker) set(state ImportState) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.state.Swap(int32(state)) != int32(state) {
		t.changed.Broadcast()
	}
}

// next returns a channel that is closed when the state changes.
func (t *importTracker) next() <-chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.changed.Changed()
}

var errNoImport = status.Error(codes.Unavailable,
	"the application is migrating from an etcd, and this cluster does not have its data: see peer status")

func (p Part) importKey() []byte { return []byte(BegunRoot + p.name) }

// Begin records that the application is to be served with what it has now.
func (p Part) Begin(ctx context.Context) error {
	_, err := p.kv.Put(space.Reserve(ctx), &pb.PutRequest{Key: p.importKey()})
	return err
}

// Import reports whether the cluster has the application's initial data.
func (ns *Namespace) Import() ImportState {
	if !ns.cfg.Moving {
		return ImportThere
	}
	return ImportState(ns.imported.state.Load())
}

// pollImport reads the record until the Namespace is closed. It continues once the record exists, since a proxy node
// may later connect to a recreated cluster.
func (ns *Namespace) pollImport() {
	for {
		delay := gatePollInterval
		if state := ns.readImport(); state != ImportUnknown {
			ns.imported.set(state)
		}
		if ns.Import() != ImportUnknown {
			delay = time.Second
		}
		if !wait.Sleep(ns.ctx, delay) {
			return
		}
	}
}

// readImport needs no quorum to find the record. Only a linearizable read shows that it is missing: a new member may
// have no data yet.
func (ns *Namespace) readImport() ImportState {
	ctx, cancel := context.WithTimeout(ns.ctx, requestTimeout)
	defer cancel()
	for _, local := range []bool{true, false} {
		resp, err := ns.kv.Range(ctx, &pb.RangeRequest{Key: ns.part.importKey(), Serializable: local})
		if err != nil {
			return ImportUnknown
		}
		if resp.Count > 0 {
			return ImportThere
		}
	}
	return ImportMissing
}

// awaitImport waits until the record exists, for requestTimeout at most.
func (ns *Namespace) awaitImport(ctx context.Context) error {
	if ns.Import() == ImportThere {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	err := wait.Until(ctx, func() (bool, <-chan struct{}, error) {
		changed := ns.imported.next()
		return ns.Import() == ImportThere, changed, nil
	})
	if err != nil && ns.Import() == ImportMissing {
		return errNoImport
	}
	return err
}
