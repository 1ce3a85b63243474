// Package core is one node in a cluster, without its features: the data directory, the certificates, the
// member, gossip and the cluster RPC, the recipes' clients, and the state loop.
//
// The core knows no feature by name. Package node hands it their handlers, loops and problems as [Parts].
// A feature that changes a running node does so by [Core.Change].
package core

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/embed/clientslot"
	"github.com/quorate/quorate/internal/dirlock"
	"github.com/quorate/quorate/internal/listen"
	"github.com/quorate/quorate/internal/majority"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/node/internal/address"
	"github.com/quorate/quorate/node/internal/datadir"
	"github.com/quorate/quorate/node/internal/diagnosis"
	"github.com/quorate/quorate/node/internal/events"
	"github.com/quorate/quorate/node/internal/identity"
	"github.com/quorate/quorate/node/internal/sockets"
	"github.com/quorate/quorate/node/internal/testhook"
	"github.com/quorate/quorate/recipes"
)

// The sentinels that several parts of a node wrap. Package node documents them.
var (
	ErrConfig  = errors.New("node: configuration refused")
	ErrMembers = errors.New("node: members not changed")
)

// A Core is one node without its features. The exported fields do not change once Start has set them.
type Core struct {
	Log       *slog.Logger
	Dir       datadir.Dir
	Temporary bool // Close removes Dir
	Sockets   sockets.Pair
	Events    *events.Log
	Journal   *events.Journal
	Identity  identity.Identity
	Runner    *Runner          // starts and stops the member
	Slot      *clientslot.Slot // holds the member or the uplink that serves this process
	Recipes   *recipes.Client  // nil early in Start; see Started
	Files     Files
	Hook      *testhook.Hook  // never nil
	Life      context.Context // is cancelled, with a cause, when Close begins or the node fails
	SawVoters atomic.Bool     // other nodes serve this one, and it has seen all voters running; see Settled

	cfg     Config // as the program gave it; pairing overrides some fields: see Config
	parts   Parts
	lock    *dirlock.Dir
	leases  *datadir.Leases
	control *Server
	socket  *listen.Socket  // of control
	callers *recipes.Client // holds locks for other processes: see callers.go
	apps    []app           // written by Start

	now        atomic.Pointer[Setup] // the parts that a restart replaces
	turn       Turn                  // Start, Change and Close take it
	data       Turn                  // see UseData
	restarting atomic.Bool           // true while a Change has stopped the state loop
	tasks      sync.WaitGroup        // see ChangeLater

	// Start and Change write these while no member runs.
	state     bootstrap.State                   // the state at the last start
	listenURL string                            // where the member listens, if that differs from its peer URL
	peerURL   string                            // where the others reach the member; empty for a single node
	tapped    map[netip.AddrPort]netip.AddrPort // the cached result of Hook.Raft

	cancel       context.CancelFunc // ends the state loop
	loop         sync.WaitGroup     // the state loop and what it started
	reporter     diagnosis.Reporter // owned by the state loop
	names        diagnosis.Names    // of the members, for the log
	address      address.Own
	served       diagnosis.ServedMachines          // the served machines that this node has seen
	spells       diagnosis.Spells                  // of the other members that do not work
	board        diagnosis.Board                   // the problems that this node tells, and has read
	pulse        pulse                             // whether the process gets processor time
	beat         atomic.Int64                      // when the state loop last ran, in nanoseconds since processStart
	phase        atomic.Value                      // a Phase
	led          diagnosis.Since                   // since when a raft leader has been known
	leaderless   diagnosis.Since                   // since when the member has known no leader
	placed       atomic.Pointer[embed.Member]      // the member for which hasPlace was true; see Settled
	missingFiles atomic.Pointer[[]problem.Problem] // files that were removed while the node ran; see watchFiles
	guarded      bool                              // a guard was seen; owned by watchFiles

	endLife   context.CancelCauseFunc
	closeOnce sync.Once
	done      chan struct{} // closed once the node has ended
	doneOnce  sync.Once
	err       error // why the node ended; written before done closes
}

// Parts are all that the core knows of the features. Every field is required.
type Parts struct {
	// Routes returns the routes of the control socket. It is called at the first request.
	Routes func() http.Handler
	// Show returns the members as HTTP answers them.
	Show func([]diagnosis.Member) any

	// These answer other nodes: a connection for this node's member, one for pairing, and a request in
	// a change of the secret.
	Etcd, Pair func(net.Conn)
	Secret     func(context.Context, bootstrap.SecretRequest) bootstrap.SecretAnswer
	// Records answers another node that asks for the journal, or for a part of a report.
	Records func(context.Context, []byte) []byte
	// Packet gets the packets at the gossip port, and reports whether it has handled one.
	Packet func(s *bootstrap.Sockets, packet []byte, from netip.AddrPort) bool
	// Connect is called whenever a node of a cluster starts or restarts, before its driver starts.
	Connect func(*bootstrap.Asker) Route
	// Remove is called if a client of etcd wants to remove the member with that raft ID.
	Remove func(context.Context, uint64) error

	// Loaded is an early step of Start: the data is in place, and no member runs yet.
	Loaded func() error
	// Open is a late step of Start: the member runs, and the node has its recipes. If it fails, it must
	// leave nothing open.
	Open func() error
	// Loops run from the end of Start until their ctx ends. A restart ends them, and runs them again.
	Loops []func(context.Context)
	// Closing is the first step of Close, while all still works. It must limit its own time.
	Closing func()
	// Close undoes Open, once the callers have released what they hold. It may be called twice.
	Close func()

	// Urgent and Minor return problems, without blocking: see [diagnosis.Facts].
	Urgent, Minor []func() []problem.Problem
}

// A Route is how a node reaches the members of other nodes.
type Route struct {
	Ask        func(context.Context, netip.AddrPort, bootstrap.Caller) (bootstrap.Answer, error) // for the driver
	NextLeader func(ctx context.Context, was netip.AddrPort) (netip.AddrPort, bool)              // for the driver
	Facts      func() diagnosis.Served
}

// ServedTick is how often a node checks whether the members of other nodes should serve it.
const ServedTick = 500 * time.Millisecond

// Member returns the node's member, or nil if none runs.
func (n *Core) Member() *embed.Member {
	m, _ := n.Runner.Current()
	return m
}

// Starting reports whether Start has yet to return.
func (n *Core) Starting() bool { return n.phase.Load() == diagnosis.Starting }

// StillStarting returns the refusal of a call that came while the node was starting.
func StillStarting(sentinel error) error {
	return problem.Refuse(sentinel, "starting", "the node is still starting", "it reads its data", "wait for it: peer wait-ready")
}

// WhileAlive returns a context that also ends with Life, and then has its cause.
func (n *Core) WhileAlive(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	stop := context.AfterFunc(n.Life, func() { cancel(context.Cause(n.Life)) })
	return ctx, func() { stop(); cancel(nil) }
}

// Sleep waits for d. It returns false if ctx or Life ends first.
func (n *Core) Sleep(ctx context.Context, d time.Duration) bool {
	ctx, cancel := n.WhileAlive(ctx)
	defer cancel()
	return wait.Sleep(ctx, d)
}

// Go runs f on a goroutine that a restart and Close wait for. Only one of Parts.Loops may call it, and f
// must end with that loop's ctx.
func (n *Core) Go(f func()) { n.loop.Go(f) }

// Ended returns a context that has ended, for a call that must wait for nothing.
func Ended() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}

// Done is closed when the node has ended.
func (n *Core) Done() <-chan struct{} { return n.done }

// Etcd returns the client of the slot.
func (n *Core) Etcd() *clientv3.Client { return n.Slot.Client() }

// Ready waits for the proof of a majority.
func (n *Core) Ready(ctx context.Context) error {
	if n.Starting() {
		return fmt.Errorf("wait for quorum: the node is still starting: %w", recipes.ErrNoQuorum)
	}
	ctx, cancel := n.WhileAlive(ctx)
	defer cancel()
	for noRoute := false; ; {
		err := n.Slot.Prove(ctx)
		if err == nil {
			return nil
		}
		pause := 20 * time.Millisecond
		if errors.Is(err, majority.ErrNoWay) {
			noRoute, pause = true, ServedTick // each try may cost the leader a handshake
		}
		select {
		case <-ctx.Done(): // ctx is also cancelled when the node ends
			if n.Life.Err() != nil {
				return context.Cause(n.Life)
			}
			if noRoute {
				return fmt.Errorf("wait for quorum: %w: %w: %w", recipes.ErrNoQuorum, majority.ErrNoWay, context.Cause(ctx))
			}
			return fmt.Errorf("wait for quorum: %w: %s: %w", recipes.ErrNoQuorum, n.missing(), context.Cause(ctx))
		case <-time.After(pause):
		}
	}
}

// Err returns the failure that ended the node, or nil.
func (n *Core) Err() error {
	select {
	case <-n.done:
		return n.err
	default:
		return nil
	}
}

// end records why the node ended; only the first cause is kept.
func (n *Core) end(err error) {
	n.doneOnce.Do(func() {
		n.err = err
		n.phase.Store(diagnosis.Stopped)
		if err == nil {
			err = recipes.ErrClosed
		}
		n.endLife(err)
		close(n.done)
	})
}

// AwaitService waits until the new member serves: scripts ask for the status right after a restore.
// A member that is alone elects itself in milliseconds. If its disk hangs, the status says so.
func (n *Core) AwaitService() {
	ctx, cancel := context.WithTimeout(n.Life, StopTimeout)
	defer cancel()
	if err := n.Ready(ctx); err != nil {
		n.Log.Warn("the restored data is in place, and not served yet", "err", err)
	}
}
