package appwall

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

// BegunRoot is the prefix of the records that an application has its first data. An import writes such a record
// together with the data, and so does [Part.Begin] without any. Nothing deletes a record.
const BegunRoot = "/quorate/v1/members/begun/"

// An ImportState is what a node knows of that record.
type ImportState int32

const (
	ImportUnknown ImportState = iota // the store has not answered yet
	ImportMissing
	ImportThere // also of each application that is not moving
)

// importTracker is the state of the record, for an application that is moving.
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

// next returns a channel that is closed when a.state changes.
func (t *importTracker) next() <-chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.changed.Changed()
}

var errNoImport = status.Error(codes.Unavailable, "the application is migrating from an etcd, and this cluster does not have its data: see peer status")

func (p Part) importKey() []byte { return []byte(BegunRoot + p.name) }

// Begin records that the application is to be served with what it has now.
func (p Part) Begin(ctx context.Context) error {
	_, err := p.kv.Put(space.Reserve(ctx), &pb.PutRequest{Key: p.importKey()})
	return err
}

// Import says whether the cluster has the application's first data.
func (w *World) Import() ImportState {
	if !w.cfg.Moving {
		return ImportThere
	}
	return ImportState(w.imported.state.Load())
}

// pollImport reads the record until the World is closed. It goes on once the record is there, since a served machine
// may later follow a cluster that was built anew.
func (w *World) pollImport() {
	for {
		delay := gatePollInterval
		if state := w.readImport(); state != ImportUnknown {
			w.imported.set(state)
		}
		if w.Import() != ImportUnknown {
			delay = time.Second
		}
		if !wait.Sleep(w.ctx, delay) {
			return
		}
	}
}

// readImport needs no majority to find the record. Only a majority can say that it is missing: a new member may
// have no copy yet.
func (w *World) readImport() ImportState {
	ctx, cancel := context.WithTimeout(w.ctx, requestTimeout)
	defer cancel()
	for _, local := range []bool{true, false} {
		resp, err := w.kv.Range(ctx, &pb.RangeRequest{Key: w.part.importKey(), Serializable: local})
		if err != nil {
			return ImportUnknown
		}
		if resp.Count > 0 {
			return ImportThere
		}
	}
	return ImportMissing
}

// awaitImport waits until the record is there, for as long as a call waits for a majority.
func (w *World) awaitImport(ctx context.Context) error {
	if w.Import() == ImportThere {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	err := wait.Until(ctx, func() (bool, <-chan struct{}, error) {
		changed := w.imported.next()
		return w.Import() == ImportThere, changed, nil
	})
	if err != nil && w.Import() == ImportMissing {
		return errNoImport
	}
	return err
}
