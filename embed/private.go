package embed

import (
	"io"
	"net/http"
	"reflect"
	"sync"
	"sync/atomic"
	"unsafe"

	"go.etcd.io/etcd/client/pkg/v3/fileutil"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver"
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"
	"go.etcd.io/etcd/server/v3/lease"
	"go.etcd.io/etcd/server/v3/storage"
	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/raft/v3"
)

// private holds all the private fields of etcd that this package reads. etcd has no API for
// them. A field is nil if this version of etcd has no field of that name and type. The member
// then runs without the feature that needs the field, unless locks depend on it. etcd sets each
// field once before the server starts, or the field is atomic.
type private struct {
	raft      raft.Node            // takes no lock of etcd's; for the quick failover
	log       *raft.MemoryStorage  // for boundLog
	copies    *atomic.Int64        // counts database copies being sent to members; for boundLog
	transport rafthttp.Transporter // to the other members; for Redirect
	pipeline  *http.Transport      // sends the copies; for Rewrites, which must track them
	requests  *http.Transport      // sends renewals of leases to the leader; for detours
	streams   *http.Transport      // opens the streams of raft messages; for Retrust
	lessor    lease.Lessor         // for batchRevocations
	expired   *expiredLeases       // for expireLeases
	segments  *segmentSupply       // for supplySegments
}

// testedEtcd is the version of etcd that has all these fields.
const testedEtcd = "3.7.3"

// guardsLeases reports whether the member can keep a paused leader from ending leases early.
func (p private) guardsLeases() bool { return p.raft != nil && p.lessor != nil && p.expired != nil }

// expiredLeases is the channel on which etcd's lessor lists the leases that it finds overdue.
type expiredLeases struct {
	mu *sync.RWMutex // the lessor takes it before each use of the channel
	c  *chan []*lease.Lease
}

// divert gives the lessor a new channel. etcd's main loop keeps the old one, so it ends no more leases.
func (e *expiredLeases) divert() <-chan []*lease.Lease {
	e.mu.Lock()
	defer e.mu.Unlock()
	*e.c = make(chan []*lease.Lease, cap(*e.c))
	return *e.c
}

// privateOf reads the fields of srv. missing names the fields that this etcd lacks.
func privateOf(srv *etcdserver.EtcdServer) (p private, missing []string) {
	lacks := func(name string, is bool) {
		if is {
			missing = append(missing, name)
		}
	}
	server := reflect.ValueOf(srv).Elem()
	node := server.FieldByName("r")

	p.raft = valueOf[raft.Node](node, "Node")
	lacks("EtcdServer.r.Node, a raft.Node", p.raft == nil)
	p.log = valueOf[*raft.MemoryStorage](node, "raftStorage")
	lacks("EtcdServer.r.raftStorage, a *raft.MemoryStorage", p.log == nil)
	p.copies = fieldOf[atomic.Int64](server, "inflightSnapshots")
	lacks("EtcdServer.inflightSnapshots, an atomic.Int64", p.copies == nil)
	p.transport = valueOf[rafthttp.Transporter](node, "transport")
	lacks("EtcdServer.r.transport, a rafthttp.Transporter", p.transport == nil)
	if t, ok := p.transport.(*rafthttp.Transport); ok {
		p.pipeline, _ = valueOf[http.RoundTripper](reflect.ValueOf(t).Elem(), "pipelineRt").(*http.Transport)
		p.streams, _ = valueOf[http.RoundTripper](reflect.ValueOf(t).Elem(), "streamRt").(*http.Transport)
	}
	lacks("rafthttp.Transport.streamRt, an *http.Transport", p.streams == nil)
	lacks("rafthttp.Transport.pipelineRt, an *http.Transport", p.pipeline == nil)
	p.requests, _ = valueOf[http.RoundTripper](server, "peerRt").(*http.Transport)
	lacks("EtcdServer.peerRt, an *http.Transport", p.requests == nil)
	p.lessor = valueOf[lease.Lessor](server, "lessor")
	lacks("EtcdServer.lessor, a lease.Lessor", p.lessor == nil)
	lessor := reflect.Indirect(reflect.ValueOf(p.lessor))
	if e := (expiredLeases{fieldOf[sync.RWMutex](lessor, "mu"), fieldOf[chan []*lease.Lease](lessor, "expiredC")}); e.mu != nil && e.c != nil {
		p.expired = &e
	}
	lacks("lessor.expiredC, a chan []*lease.Lease under the sync.RWMutex mu", p.expired == nil)
	p.segments = supplyOf(valueOf[*wal.WAL](reflect.Indirect(reflect.ValueOf(valueOf[storage.Storage](node, "storage"))), "w"))
	lacks("EtcdServer.r.storage.w.fp, the filePipeline of a *wal.WAL", p.segments == nil)
	lacks("batchTxBuffered.pendingDeleteOperations, an int", pendingDeletes(srv.Backend()) == nil)
	return p, missing
}

// supplyOf returns what prepares the segments of a log, or nil.
func supplyOf(w *wal.WAL) *segmentSupply {
	if w == nil {
		return nil
	}
	log := reflect.ValueOf(w).Elem()
	fp := reflect.Indirect(log.FieldByName("fp"))
	s := &segmentSupply{
		mu: fieldOf[sync.Mutex](log, "mu"), files: valueOf[chan *fileutil.LockedFile](fp, "filec"), failed: fieldOf[chan error](fp, "errc"),
		closed: valueOf[chan struct{}](fp, "donec"), dir: valueOf[string](fp, "dir"), size: valueOf[int64](fp, "size"), count: fieldOf[int](fp, "count"),
	}
	if s.mu == nil || s.files == nil || s.failed == nil || s.closed == nil || s.dir == "" || s.size == 0 || s.count == nil {
		return nil
	}
	return s
}

// pendingDeletes returns etcd's count of the deletes that force a commit, or nil. The database's write
// lock guards it.
func pendingDeletes(be backend.Backend) *int {
	if be == nil {
		return nil
	}
	return fieldOf[int](reflect.Indirect(reflect.ValueOf(be.BatchTx())), "pendingDeleteOperations")
}

// streamBodies returns the bodies from which etcd reads the messages of the member id. etcd closes such a
// body from another goroutine too, so that is safe. ok is false if this version of etcd keeps them elsewhere.
func (p private) streamBodies(id uint64) (bodies []io.Closer, ok bool) {
	t, ok := p.transport.(*rafthttp.Transport)
	if !ok {
		return nil, false
	}
	peer := reflect.Indirect(reflect.ValueOf(t.Get(types.ID(id))))
	if !peer.IsValid() { // this member itself
		return nil, true
	}
	for _, name := range []string{"msgAppReader", "msgAppV2Reader"} {
		reader := reflect.Indirect(peer.FieldByName(name))
		mu, body := fieldOf[sync.Mutex](reader, "mu"), fieldOf[io.Closer](reader, "closer")
		if mu == nil || body == nil {
			return nil, false
		}
		mu.Lock()
		if *body != nil {
			bodies = append(bodies, *body)
		}
		mu.Unlock()
	}
	return bodies, true
}

// fieldOf returns a pointer to a field of a struct, or nil if no field has that name and
// type.
func fieldOf[T any](of reflect.Value, name string) *T {
	if of.Kind() != reflect.Struct {
		return nil
	}
	f := of.FieldByName(name)
	if !f.IsValid() || f.Type() != reflect.TypeFor[T]() {
		return nil
	}
	return (*T)(unsafe.Pointer(f.UnsafeAddr()))
}

// valueOf returns the value of the field that fieldOf finds, or the zero value.
func valueOf[T any](of reflect.Value, name string) (v T) {
	if p := fieldOf[T](of, name); p != nil {
		return *p
	}
	return v
}
