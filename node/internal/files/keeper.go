// Package files replicates named directories to all machines of a cluster. The files are stored on each machine's disk,
// and etcd has only keys that describe them. Each node has a Keeper, which compares those keys (package filekeys) with
// the disk (package store), and fetches missing files from other machines.
//
// A "put" publishes a new version of a named directory. This package says that a version "counts" once it is the
// cluster's current version. Each named directory has these keys in etcd:
//   - The key "now" names the current version.
//   - The key "next" names a version whose put is in progress.
//   - Each machine has its own key "has", which lists the versions that are on the disk of that machine.
//
// A version may become current only when two machines have it. Two rules keep it available from then on:
//   - The transaction that writes "now" requires that two machines still list the version.
//   - A machine removes a version from its key "has" before it deletes the files. That write succeeds only if the keys
//     "now" and "next" have not changed since the machine read them. So a machine cannot delete a version that has just
//     become current.
//
// One machine is enough in two cases: the put asks for a single copy, or the cluster has no second machine that stores
// files. If a second machine exists but is down, two copies are still required.
//
// Until somebody puts files, a Keeper has one idle watch. It writes nothing and holds no lease.
package files

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/disk"
	"github.com/quorate/quorate/internal/filekeys"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/sharedetcd"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/node/internal/files/store"
	"github.com/quorate/quorate/recipes"
)

const (
	tryTimeout = 5 * time.Second // timeout of one request to etcd
	// idleRenew is how often an idle Keeper reopens its etcd watch. If the cluster is created anew, etcd's revision can
	// go back. The old watch would then get no events, because it waits for a higher revision.
	idleRenew = 5 * time.Minute
)

// Config is what a Keeper knows of its node.
type Config struct {
	ID     func() string // returns the node ID, which changes when the node moves to another cluster
	Name   string
	Dir    string
	LogDir string // any directory on the disk that holds the raft log
	Space  int64  // the most bytes that files may use; 0 for no limit, negative if this machine stores no files
	Rate   int64  // the most bytes per second written to disk while programs write to etcd; 0 for no limit
	Client bool   // the node runs no etcd member and listens on no port, so nobody can fetch files from it
	TTL    time.Duration
	Log    *slog.Logger

	// Revision returns the revision of the local member, and false if there is no such member.
	Revision func() (int64, bool)
	// Event is called when this machine switches a replicated directory, given by name, to another version.
	Event func(name, text string)
	// Look returns the free space of the disk that holds dir. It exists for tests.
	Look func(dir string) (disk.Free, error)
}

// A Cluster is how a Keeper reaches the other nodes. The results of its functions may change when the
// node restarts.
type Cluster struct {
	Recipes *recipes.Client
	RPC     func() string // returns this node's RPC address; empty for a single node and for a client
	// Dial opens a connection for file transfers to the RPC port of another node.
	Dial func(ctx context.Context, addr string) (net.Conn, error)
	// Nodes returns the RPC addresses of the other nodes that seem to run, keyed by node ID.
	Nodes func() map[string]string
	// Known returns the names of the other nodes, keyed by node ID. It includes nodes that are down, and nodes without
	// an etcd member.
	Known func() map[string]string
}

// A Keeper keeps the files of one node. It implements filekeys.Node.
type Keeper struct {
	cfg   Config
	app   string // the application (a tenant of this cluster) that owns the files; empty if the node owns them
	apps  apps
	store *store.Store
	life  context.Context
	end   context.CancelCauseFunc
	work  sync.WaitGroup

	Cluster                    // written before started is closed
	started      chan struct{} // closed by Start
	etcd         *clientv3.Client
	web          inApp
	needed       chan struct{} // signals that somebody on this machine uses files
	due          chan struct{} // wakes the loop that compares the keys with the disk
	moved        chan struct{} // wakes keepLease, since the node may have moved to another cluster
	taking       chan struct{} // a semaphore that limits how many puts copy files at once
	busy         *busy
	doubt        atomic.Bool                // k.view may be from the node's previous cluster; see round.confirm
	settled      atomic.Bool                // this machine has caught up with all files; reset if the node moves
	refusedSince atomic.Pointer[time.Time]  // when etcd began to refuse our writes because a disk is full, or nil
	uncopied     atomic.Pointer[refusedPut] // the last put that found no second machine; nil after a put succeeds
	lease        atomic.Int64               // the etcd lease of this node's keys; 0 while there is none

	mu       sync.Mutex
	closed   bool
	tenure   *tenure
	view     view
	attempts map[version]*attempt
	stuck    map[string]error // by directory name: why the symlink NAME/current could not be updated
	puts     map[string]bool  // the IDs (Record.Put) of the puts in progress
	follows  map[string]int   // the number of watchers, by name
	takeNone map[string]bool  // the IDs of nodes that store no files; a node is removed once it lists its versions
	stock    stock
	news     wait.Notifier // signals a change of the fields above, or of a symlink NAME/current
}

// New returns a Keeper that stops when the context "life" ends. The Keeper does nothing before Start.
func New(life context.Context, cfg Config) *Keeper { return newKeeper(life, cfg, nil) }

// newKeeper makes a Keeper for the node itself, or for an application (a tenant of the cluster). For the node, pass nil
// as "own". For an application, pass the node's Keeper; the two Keepers then share the disk.
func newKeeper(life context.Context, cfg Config, own *Keeper) *Keeper {
	k := &Keeper{
		cfg: cfg, started: make(chan struct{}), needed: make(chan struct{}, 1), due: make(chan struct{}, 1), moved: make(chan struct{}, 1), view: newView(),
		attempts: map[version]*attempt{}, stuck: map[string]error{}, puts: map[string]bool{}, follows: map[string]int{},
		takeNone: map[string]bool{}, taking: make(chan struct{}, mostTakes),
	}
	k.life, k.end = context.WithCancelCause(life)
	k.tenure = newTenure(k.life)
	k.busy = &busy{revision: cfg.Revision}
	var beside *store.Store
	if own != nil {
		k.busy = own.busy
		beside = own.store
	}
	k.store = store.New(store.Config{Sibling: beside, Dir: cfg.Dir, WALDir: cfg.LogDir, Space: cfg.Space, Rate: cfg.Rate, Busy: k.busy.now, OnCorrupt: k.poke, StatDisk: cfg.Look, Log: cfg.Log})
	return k
}

func (k *Keeper) poke() { wait.Signal(k.due) }

// Moved tells the Keeper, and the Keepers of the node's applications, that the node may have a new ID or address.
func (k *Keeper) Moved() {
	k.settled.Store(false)
	k.mu.Lock()
	k.stock.at = 0 // forget the last etcd revision seen: the node may now be in a cluster with unrelated revisions
	k.mu.Unlock()
	k.poke()
	wait.Signal(k.moved)
	for _, app := range k.Apps() {
		app.Moved()
	}
}

// takes reports whether this machine stores files at all.
func (k *Keeper) takes() bool { return k.cfg.Space >= 0 }

// serves reports whether other machines can fetch files from this one.
func (k *Keeper) serves() bool { return k.takes() && !k.cfg.Client }

// Start begins the Keeper's background work. The Keeper reaches etcd and the other nodes through c.
func (k *Keeper) Start(c Cluster) {
	k.Cluster = c
	k.etcd = c.Recipes.Etcd()
	k.RPC = func() string {
		if addr := c.RPC(); k.app == "" || addr == "" {
			return addr
		}
		return hidden
	}
	k.web.app = k.app
	k.web.Transport = &http.Transport{
		DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) {
			ctx, cancel := wait.MergeCancel(ctx, k.life)
			defer cancel()
			return c.Dial(ctx, addr)
		},
		DisableCompression: true, MaxIdleConns: 30, MaxIdleConnsPerHost: 2, IdleConnTimeout: peerIdle / 2,
	}
	close(k.started)
	// A node that stores no files still watches the etcd keys that describe them. From these keys it learns whether a
	// machine has the only copy of a current version. The node can then warn against stopping that machine.
	reportsCopies := k.app == "" && !k.cfg.Client
	if k.takes() || reportsCopies {
		k.work.Go(k.run)
	}
}

// Close ends all transfers and waits for them. Unless ctx has ended, it then revokes the Keeper's lease, so that the
// other machines see at once that this one is gone. Close may be called more than once, and on a nil Keeper.
func (k *Keeper) Close(ctx context.Context) {
	if k == nil {
		return
	}
	k.mu.Lock()
	k.closed = true
	k.mu.Unlock()
	k.end(recipes.ErrClosed)
	for _, app := range k.Apps() {
		app.Close(ctx)
	}
	k.work.Wait()
	if k.web.Transport != nil {
		k.web.CloseIdleConnections()
	}
	lease := k.lease.Swap(0)
	if lease != 0 && ctx.Err() == nil {
		ctx, cancel := context.WithTimeout(ctx, time.Second) // if this fails, the lease expires
		defer cancel()
		k.etcd.Revoke(ctx, clientv3.LeaseID(lease))
	}
}

// enter registers a call in progress, or fails if the Keeper is not running. The returned context is cancelled when the
// Keeper stops. The caller must call "leave" when it is done, because Close waits for that.
func (k *Keeper) enter(ctx context.Context) (_ context.Context, leave func(), err error) {
	select {
	case <-k.started:
	default:
		return nil, nil, problem.Refuse(recipes.ErrNoQuorum, "starting", "the node is still starting", "it is loading its data", "wait for it: peer wait-ready")
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.closed || k.life.Err() != nil {
		return nil, nil, errClosed()
	}
	k.work.Add(1)
	ctx, cancel := context.WithCancelCause(ctx)
	stop := context.AfterFunc(k.life, func() { cancel(errClosed()) })
	return ctx, func() { stop(); cancel(nil); k.work.Done() }, nil
}

func errClosed() error {
	return problem.Refuse(recipes.ErrClosed, "closed", "the node has shut down", "it is being stopped or restarted", "wait for it with peer wait-ready, and try again")
}

func (k *Keeper) run() {
	if !k.awaitUse() {
		return
	}
	k.work.Go(func() { k.follow(filekeys.FilesPrefix, &k.view.filesAt, k.view.takeFiles) })
	k.work.Go(func() { k.follow(filekeys.HasPrefix, &k.view.hasAt, k.view.takeHas) })
	if k.serves() {
		k.work.Go(k.keepLease)
	}
	if k.takes() {
		k.loop()
	}
}

// awaitUse waits until etcd has a key for files, or somebody uses files on this node. A client node
// waits only for local use. awaitUse returns false if the Keeper has ended.
func (k *Keeper) awaitUse() bool {
	ctx, cancel := context.WithCancel(k.life)
	var watching sync.WaitGroup
	defer watching.Wait()
	defer cancel()
	if !k.cfg.Client {
		watching.Go(func() {
			for try := 1; ; try++ {
				began := time.Now()
				if k.hasKeys(ctx) {
					wait.Signal(k.needed)
					return
				}
				if time.Since(began) > time.Minute {
					try = 1
				}
				if !wait.Backoff(ctx, try) {
					return
				}
			}
		})
	}
	select {
	case <-k.needed:
		return true
	case <-ctx.Done():
		return false
	}
}

// hasKeys reports whether etcd has any key under filekeys.FilesPrefix. If there is none, hasKeys waits up to idleRenew
// for such a key to appear. It returns false after an error.
func (k *Keeper) hasKeys(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, idleRenew)
	defer cancel()
	events := sharedetcd.Watcher(k.etcd).Watch(ctx, filekeys.FilesPrefix, clientv3.WithPrefix(), clientv3.WithCreatedNotify())
	if created, ok := <-events; !ok || created.Err() != nil {
		return false
	}
	// The read comes after the watch is created, so no key is missed.
	if r, err := k.etcd.Get(ctx, filekeys.FilesPrefix, clientv3.WithPrefix(), clientv3.WithCountOnly()); err != nil || r.Count > 0 {
		return err == nil
	}
	for r := range events {
		if len(r.Events) > 0 {
			return true
		}
	}
	return false
}

// Current implements filekeys.Node. It returns this machine's version of the named directory. If that version is known
// to be damaged, Current returns the zero Version until the files have been fetched again.
func (k *Keeper) Current(_ context.Context, name string) (filekeys.Version, error) {
	r := k.store.Current(name)
	if r.Number == 0 || !k.takes() || !k.store.IsComplete(name, r.Sum) {
		return filekeys.Version{}, nil
	}
	return r.Version(k.store.Dir(name, r.Sum)), nil
}

// Watch implements filekeys.Node. It calls the callback "tell" with the result of Current, at once and after each
// change. A client node fetches a named directory only while somebody watches that name.
func (k *Keeper) Watch(ctx context.Context, name string, tell func(filekeys.Version)) error {
	if !k.takes() {
		return errTakesNone()
	}
	ctx, leave, err := k.enter(ctx)
	if err != nil {
		return err
	}
	defer leave()
	k.countFollower(name, 1)
	defer k.countFollower(name, -1)
	if k.cfg.Client {
		wait.Signal(k.needed)
	}
	for told := (filekeys.Version{Number: -1}); ; {
		news := k.next()
		if now, _ := k.Current(ctx, name); now != told {
			told = now
			tell(now)
		}
		select {
		case <-news:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

func errTakesNone() error {
	return problem.Refuse(filekeys.ErrNoRoom, "files-none", "this machine does not store files", "its files.space is none, or its setting apps gives this application no space for files", "change that and restart the node, or use another machine")
}

func (k *Keeper) countFollower(name string, by int) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.follows[name] += by
	if k.follows[name] == 0 {
		delete(k.follows, name)
	}
	k.poke()
}

// next returns a channel that is closed at the next change of the Keeper's state.
func (k *Keeper) next() <-chan struct{} {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.news.Changed()
}

// Hold implements filekeys.Node. It protects dir from deletion until the caller calls the returned function. dir is the
// directory that contains the files of one version.
func (k *Keeper) Hold(dir string) (func(), error) { return store.Hold(dir) }
