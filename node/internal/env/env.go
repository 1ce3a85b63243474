// Package env has what all parts of a node share: its configuration, directory, log, events and lifetime, and its view
// of the other nodes.
//
// An [Env] starts no goroutines. Each feature of a node, such as backup, embeds the Env. If a feature needs more from
// package core, it declares a small interface for that. So a feature can be tested without an etcd member.
//
// In this package, "the core" is core.Core, which starts and stops the node. Start, Change and Close are its methods.
// Change stops parts of a running node, changes the node's files, and starts those parts again.
package env

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/node/internal/api"
	"github.com/quorate/quorate/node/internal/datadir"
	"github.com/quorate/quorate/node/internal/diagnosis"
	"github.com/quorate/quorate/node/internal/events"
	"github.com/quorate/quorate/node/internal/identity"
	"github.com/quorate/quorate/node/internal/sockets"
	"github.com/quorate/quorate/node/internal/testhook"
	"github.com/quorate/quorate/recipes"
)

// Sentinel errors that several parts of a node wrap. Package node exports and documents them.
var (
	ErrConfig  = errors.New("node: configuration refused")
	ErrMembers = errors.New("node: members not changed")
)

const (
	// StopTimeout is how long the node waits for its etcd member to stop. Transferring leadership and closing the
	// listeners take milliseconds, but a stuck disk may block for ever.
	StopTimeout = 10 * time.Second
	// WriteWait is the timeout of one attempt to write to etcd.
	WriteWait = 2 * time.Second
	// CallersTTL is the minimum lease TTL for locks that programs hold through the HTTP API. The node promises such a
	// program that its lock is safe for five more seconds, and the TTL must be long enough to keep that promise. The
	// node repeats the promise every two seconds.
	CallersTTL = 10 * time.Second
)

// An Env belongs to one node. Its exported fields do not change once the core's Start has set them.
type Env struct {
	Log       *slog.Logger
	Dir       datadir.Dir
	Temporary bool // Close removes Dir
	Sockets   sockets.Pair
	Events    *events.Log
	Audit     api.Audit
	Identity  identity.Identity
	Hook      *testhook.Hook  // never nil
	Life      context.Context // is cancelled, with a cause, when Close begins or the node fails

	setup      atomic.Pointer[Setup]
	phase      atomic.Value // a diagnosis.Phase
	restarting atomic.Bool

	cancel   context.CancelCauseFunc // cancels Life
	done     chan struct{}
	doneOnce sync.Once
	err      error // written before done closes
}

// New returns the Env of a node that is starting, and the Owner through which the core changes that Env. ctx may carry
// a [testhook.Hook].
func New(ctx context.Context, cfg Config) (*Env, Owner) {
	n := &Env{Log: cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler)), Dir: cfg.Dir(), Temporary: cfg.DataDir == "", Events: events.NewLog(),
		Hook: testhook.From(ctx), done: make(chan struct{})}
	n.Audit = api.Audit{Events: n.Events, Machine: cfg.Name}
	n.Life, n.cancel = context.WithCancelCause(context.Background())
	n.setup.Store(&Setup{Config: cfg, replaced: make(chan struct{})})
	n.phase.Store(diagnosis.Starting)
	return n, Owner{n}
}

// Phase returns one of the constants Starting, Running and Stopped of package diagnosis. The node's status may show
// Waiting, Forming or Blocked in place of Running, but this method never returns those three.
func (n *Env) Phase() diagnosis.Phase { return n.phase.Load().(diagnosis.Phase) }

// Starting reports whether the core's Start is still in progress.
func (n *Env) Starting() bool { return n.Phase() == diagnosis.Starting }

// Restarting reports whether a Change has stopped the whole node, and has not yet started it again.
func (n *Env) Restarting() bool { return n.restarting.Load() }

// Done is closed when the node has ended.
func (n *Env) Done() <-chan struct{} { return n.done }

// Err returns the failure that ended the node, or nil.
func (n *Env) Err() error {
	select {
	case <-n.done:
		return n.err
	default:
		return nil
	}
}

// WhileAlive returns a child of ctx that is also cancelled when Life ends, with the same cause as Life.
func (n *Env) WhileAlive(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	stop := context.AfterFunc(n.Life, func() { cancel(context.Cause(n.Life)) })
	return ctx, func() { stop(); cancel(nil) }
}

// Sleep waits for d. It returns false if ctx or Life ends first.
func (n *Env) Sleep(ctx context.Context, d time.Duration) bool {
	ctx, cancel := n.WhileAlive(ctx)
	defer cancel()
	return wait.Sleep(ctx, d)
}

// NoteReopened logs a warning and adds an event. Both say that the socket file at path was removed while the node ran,
// and that the node has opened the socket again.
func (n *Env) NoteReopened(path string) {
	n.Log.Warn("the socket was removed while this node was running, and was recreated", "socket", path)
	n.Events.Add(events.Event{Type: "socket_reopened", Name: path, Text: "the socket " + path + " was removed while this node was running, and was recreated"})
}

// A Setup holds the values that a Change may replace while other goroutines read them. A Setup is never modified once
// [Owner.Publish] has made it visible.
//
// A node is "paired" if it got its cluster and secret by pairing, in which a person enters a code that another machine
// shows. The result is stored in the file paired.json.
type Setup struct {
	Config   Config         // the program's configuration, with the values from paired.json applied
	Paired   bool           // Config has values from paired.json
	File     datadir.Paired // the content of paired.json; zero unless the node is paired
	Cluster  *Cluster       // nil for a single node, and early in Start
	ID       string         // the node ID
	replaced chan struct{}  // closed when the next Setup is published
}

// Setup returns the current Setup.
func (n *Env) Setup() *Setup { return n.setup.Load() }

// Config returns the configuration in effect. Pairing with another machine (see [Setup]) may override these fields of
// the program's configuration: Join, Discover, Cluster, Secret, AlsoTrust, StartAlone, Voters, Timing and the ports.
func (n *Env) Config() *Config { return &n.Setup().Config }

// ID returns the node ID. It changes when the node gives up its data to join another cluster.
func (n *Env) ID() string { return n.Setup().ID }

// Cluster returns the parts that connect this node to others, or nil for a single node.
//
// A restart may replace those parts between two calls, so call Cluster once and keep the result. The old parts are
// still safe to call, and return their last state.
//
// The parts cannot be replaced unexpectedly for the following callers, so they may call Cluster repeatedly:
//   - The core's state loop, which watches the node's status. A restart ends that loop before replacing the parts.
//   - Start, Change and Close, which never run at the same time.
func (n *Env) Cluster() *Cluster { return n.Setup().Cluster }

// An Owner has the methods that change an Env. Only the core gets the Owner, so features cannot call them.
type Owner struct{ n *Env }

// Publish copies the current Setup, lets the callback modify the copy, and makes the copy current. Calls of Publish
// must not run concurrently.
func (o Owner) Publish(change func(*Setup)) {
	next := *o.n.Setup()
	change(&next)
	next.replaced = make(chan struct{})
	close(o.n.setup.Swap(&next).replaced)
}

// Started sets the phase to Running. The core calls it just before Start returns.
func (o Owner) Started() { o.n.phase.Store(diagnosis.Running) }

// Restarting sets the flag that [Env.Restarting] returns.
func (o Owner) Restarting(is bool) { o.n.restarting.Store(is) }

// Closing cancels the context Env.Life, with the cause recipes.ErrClosed.
func (o Owner) Closing() { o.n.cancel(recipes.ErrClosed) }

// End marks the node as ended, cancels Env.Life and closes the channel of [Env.Done]. err is the failure that ended the
// node, or nil after a normal Close. Only the first call has an effect.
func (o Owner) End(err error) {
	o.n.doneOnce.Do(func() {
		o.n.err = err
		o.n.phase.Store(diagnosis.Stopped)
		o.n.cancel(cmp.Or(err, recipes.ErrClosed))
		close(o.n.done)
	})
}

// StillStarting returns the error for a call that arrived while the node was starting. The error wraps sentinel.
func StillStarting(sentinel error) error {
	return problem.Refuse(sentinel, "starting", "the node is still starting", "it is loading its data", "wait for it: peer wait-ready")
}

// The function Alone returns the error that refuses a membership change because the node is not part of a cluster.
func Alone(why string) error {
	return problem.Refuse(ErrMembers, "node-alone", "this node is not in a cluster", why, "to make it a node of a cluster, set join in its configuration")
}

// IsClient returns the error with which a client node refuses a change. A client node never runs an etcd member.
func IsClient(why string) error {
	return problem.Refuse(ErrMembers, "node-client", "this node is a client", why, "run the command on the machine that you mean, or remove Client from the configuration of this one")
}
