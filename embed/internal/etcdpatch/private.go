package etcdpatch

import (
	"io"
	"net/http"
	"reflect"
	"sync"
	"sync/atomic"
	"unsafe"

	"go.etcd.io/etcd/client/pkg/v3/fileutil"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/pkg/v3/schedule"
	"go.etcd.io/etcd/server/v3/etcdserver"
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"
	"go.etcd.io/etcd/server/v3/lease"
	"go.etcd.io/etcd/server/v3/storage"
	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/raft/v3"
)

// Private holds all the private fields of etcd that a member reads. etcd has no API for
// them. A field is nil if this version of etcd has no field of that name and type. The member
// then runs without the feature that needs the field, unless locks depend on it. etcd sets each
// field once before the server starts, or the field is atomic.
type Private struct {
	Raft              raft.Node            // takes none of etcd's locks
	Log               *raft.MemoryStorage  // raft's in-memory log
	InflightSnapshots *atomic.Int64        // etcd does not compact Log while this is positive
	Transport         rafthttp.Transporter // to the peers
	Pipeline          *http.Transport      // sends raft snapshots
	Requests          *http.Transport      // forwards lease renewals to the leader
	Streams           *http.Transport      // opens the raft streams
	Lessor            lease.Lessor
	Expired           *ExpiredLeases
	Segments          *FilePipeline
	SyncWAL           func() error
	Compactor         *Compactor
}

// CanGuardLeases reports whether the member can keep a paused leader from expiring leases early.
func (p Private) CanGuardLeases() bool { return p.Raft != nil && p.Lessor != nil && p.Expired != nil }

// ExpiredLeases is the channel on which etcd's lessor reports expired leases.
type ExpiredLeases struct {
	mu *sync.RWMutex // the lessor takes it before each use of the channel
	c  *chan []*lease.Lease
}

// Channel returns the channel that the lessor uses now.
func (e *ExpiredLeases) Channel() chan []*lease.Lease {
	e.mu.RLock()
	defer e.mu.RUnlock()
	return *e.c
}

// Divert gives the lessor a new channel. etcd's main loop keeps the old one, so it revokes no more leases.
func (e *ExpiredLeases) Divert() <-chan []*lease.Lease {
	e.mu.Lock()
	defer e.mu.Unlock()
	*e.c = make(chan []*lease.Lease, cap(*e.c))
	return *e.c
}

// Read reads the fields of srv. missing names the fields that this etcd lacks.
func Read(srv *etcdserver.EtcdServer) (p Private, missing []string) {
	missingIf := func(name string, absent bool) {
		if absent {
			missing = append(missing, name)
		}
	}
	server := reflect.ValueOf(srv).Elem()
	node := server.FieldByName("r")

	p.Raft = valueOf[raft.Node](node, "Node")
	missingIf("EtcdServer.r.Node, a raft.Node", p.Raft == nil)
	p.Log = valueOf[*raft.MemoryStorage](node, "raftStorage")
	missingIf("EtcdServer.r.raftStorage, a *raft.MemoryStorage", p.Log == nil)
	p.InflightSnapshots = fieldOf[atomic.Int64](server, "inflightSnapshots")
	missingIf("EtcdServer.inflightSnapshots, an atomic.Int64", p.InflightSnapshots == nil)
	p.Transport = valueOf[rafthttp.Transporter](node, "transport")
	missingIf("EtcdServer.r.transport, a rafthttp.Transporter", p.Transport == nil)
	if t, ok := p.Transport.(*rafthttp.Transport); ok {
		p.Pipeline, _ = valueOf[http.RoundTripper](reflect.ValueOf(t).Elem(), "pipelineRt").(*http.Transport)
		p.Streams, _ = valueOf[http.RoundTripper](reflect.ValueOf(t).Elem(), "streamRt").(*http.Transport)
	}
	missingIf("rafthttp.Transport.streamRt, an *http.Transport", p.Streams == nil)
	missingIf("rafthttp.Transport.pipelineRt, an *http.Transport", p.Pipeline == nil)
	p.Requests, _ = valueOf[http.RoundTripper](server, "peerRt").(*http.Transport)
	missingIf("EtcdServer.peerRt, an *http.Transport", p.Requests == nil)
	p.Lessor = valueOf[lease.Lessor](server, "lessor")
	missingIf("EtcdServer.lessor, a lease.Lessor", p.Lessor == nil)
	lessor := reflect.Indirect(reflect.ValueOf(p.Lessor))
	if e := (ExpiredLeases{fieldOf[sync.RWMutex](lessor, "mu"), fieldOf[chan []*lease.Lease](lessor, "expiredC")}); e.mu != nil && e.c != nil {
		p.Expired = &e
	}
	missingIf("lessor.expiredC, a chan []*lease.Lease under the sync.RWMutex mu", p.Expired == nil)
	onDisk := reflect.Indirect(reflect.ValueOf(valueOf[storage.Storage](node, "storage")))
	p.SyncWAL = walSyncOf(onDisk)
	missingIf("EtcdServer.r.storage.w, a *wal.WAL under the sync.RWMutex mux", p.SyncWAL == nil)
	p.Segments = pipelineOf(valueOf[*wal.WAL](onDisk, "w"))
	missingIf("EtcdServer.r.storage.w.fp, the filePipeline of a *wal.WAL", p.Segments == nil)
	p.Compactor = compactorOf(srv.KV())
	missingIf("store.cfg, an mvcc.StoreConfig, and store.fifoSched under the sync.RWMutex mu", p.Compactor == nil)
	missingIf("batchTxBuffered.pendingDeleteOperations, an int", PendingDeletes(srv.Backend()) == nil)
	missingIf("backend.txPostLockInsideApplyHook, a func()", applyHook(srv.Backend()) == nil)
	missingIf("EtcdServer.be, a backend.Backend under the sync.RWMutex bemu", DatabaseOf(srv) == nil)
	return p, missing
}

// Database is a server's backend field with its lock. etcd holds the lock throughout a defragmentation, and while it
// installs a raft snapshot.
type Database struct {
	mu *sync.RWMutex
	be *backend.Backend
}

// DatabaseOf returns nil if this version of etcd keeps its database elsewhere.
func DatabaseOf(srv *etcdserver.EtcdServer) *Database {
	server := reflect.ValueOf(srv).Elem()
	d := &Database{fieldOf[sync.RWMutex](server, "bemu"), fieldOf[backend.Backend](server, "be")}
	if d.mu == nil || d.be == nil {
		return nil
	}
	return d
}

// Try is like the server's Backend, but returns nil where Backend would wait.
func (d *Database) Try() backend.Backend {
	if !d.mu.TryRLock() {
		return nil
	}
	defer d.mu.RUnlock()
	return *d.be
}

// walSyncOf returns a function that syncs the WAL of etcd's storage, or nil. The storage's own Sync must not run
// concurrently with a write.
func walSyncOf(onDisk reflect.Value) func() error {
	mu := fieldOf[sync.RWMutex](onDisk, "mux")
	log := fieldOf[*wal.WAL](onDisk, "w")
	if mu == nil || log == nil {
		return nil
	}
	return func() error {
		mu.Lock()
		defer mu.Unlock()
		return (*log).Sync()
	}
}

// applyHook returns the function that a database calls before each write of a log entry, or nil. The database's write
// lock guards it.
func applyHook(be backend.Backend) *func() {
	return fieldOf[func()](reflect.Indirect(reflect.ValueOf(be)), "txPostLockInsideApplyHook")
}

// pipelineOf returns the segment preallocator of w, or nil.
func pipelineOf(w *wal.WAL) *FilePipeline {
	if w == nil {
		return nil
	}
	log := reflect.ValueOf(w).Elem()
	fp := reflect.Indirect(log.FieldByName("fp"))
	s := &FilePipeline{
		mu:     fieldOf[sync.Mutex](log, "mu"),
		Files:  valueOf[chan *fileutil.LockedFile](fp, "filec"),
		failed: fieldOf[chan error](fp, "errc"),
		Closed: valueOf[chan struct{}](fp, "donec"),
		dir:    valueOf[string](fp, "dir"),
		size:   valueOf[int64](fp, "size"),
		count:  fieldOf[int](fp, "count"),
	}
	hasChannels := s.Files != nil && s.failed != nil && s.Closed != nil
	hasSettings := s.dir != "" && s.size != 0 && s.count != nil
	if s.mu == nil || !hasChannels || !hasSettings {
		return nil
	}
	return s
}

// compactorOf returns the compaction settings of a store, or nil.
func compactorOf(kv mvcc.KV) *Compactor {
	watchable := reflect.Indirect(reflect.ValueOf(kv))
	if watchable.Kind() != reflect.Struct {
		return nil
	}
	store := reflect.Indirect(watchable.FieldByName("store"))
	c := &Compactor{
		mu:     fieldOf[sync.RWMutex](store, "mu"),
		jobs:   fieldOf[schedule.Scheduler](store, "fifoSched"),
		config: fieldOf[mvcc.StoreConfig](store, "cfg"),
	}
	if c.mu == nil || c.jobs == nil || c.config == nil {
		return nil
	}
	c.Configured = *c.config
	return c
}

// PendingDeletes returns etcd's count of the deletes that force a commit, or nil. The database's write
// lock guards it.
func PendingDeletes(be backend.Backend) *int {
	if be == nil {
		return nil
	}
	return fieldOf[int](reflect.Indirect(reflect.ValueOf(be.BatchTx())), "pendingDeleteOperations")
}

// StreamBodies returns the bodies from which etcd reads the messages of the member id. etcd closes such a
// body from another goroutine too, so that is safe. ok is false if this version of etcd keeps them elsewhere.
func (p Private) StreamBodies(id uint64) (bodies []io.Closer, ok bool) {
	t, ok := p.Transport.(*rafthttp.Transport)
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
func fieldOf[T any](parent reflect.Value, name string) *T {
	if parent.Kind() != reflect.Struct {
		return nil
	}
	f := parent.FieldByName(name)
	if !f.IsValid() || f.Type() != reflect.TypeFor[T]() {
		return nil
	}
	return (*T)(unsafe.Pointer(f.UnsafeAddr()))
}

// valueOf returns the value of the field that fieldOf finds, or the zero value.
func valueOf[T any](parent reflect.Value, name string) (v T) {
	if p := fieldOf[T](parent, name); p != nil {
		return *p
	}
	return v
}
