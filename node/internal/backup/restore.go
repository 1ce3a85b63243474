package backup

import (
	"context"
	"slices"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node/internal/env"
	"github.com/quorate/quorate/node/internal/events"
	"github.com/quorate/quorate/node/internal/replace"
	"github.com/quorate/quorate/recipes"
)

// Options has the fields of node.RestoreOptions, which documents them.
type Options struct {
	DryRun bool
	NoWait bool

	App, EtcdWALDir string
	WithoutUsers    bool
}

// Restored has the fields of node.Restored, which documents them.
type Restored struct {
	From     replace.Snapshot
	Kept     string
	Lost     int64
	Wait     time.Duration
	Keys     int
	Settings int
	Spared   string
	Warning  string
	Imported *Imported
}

// Restore restores a running node, in the way that fits it.
func (n *Backup) Restore(ctx context.Context, from string, o Options) (Restored, error) {
	if o.App != "" {
		return Restored{}, RefuseImport()
	}
	if len(n.Config().Join) > 0 && !n.Alone() {
		return n.restoreCluster(ctx, from, o)
	}
	if did, done, err := n.restoreKeepingLocks(ctx, from, o); done {
		return did, err
	}
	return n.replaceData(ctx, from, o)
}

// replaceData restores a single node, or a paired one that is alone.
func (n *Backup) replaceData(ctx context.Context, from string, o Options) (did Restored, err error) {
	if n.Life.Err() != nil {
		return did, recipes.ErrClosed
	}
	ctx, cancel := n.WhileAlive(ctx) // Close waits for a Change
	defer cancel()
	r, isPaired := &replace.Data{Dir: n.Dir, Log: n.Log, NoWait: o.NoWait}, len(n.Config().Join) > 0
	var name, id string // of the snapshot; of a paired node after the restore
	defer n.reads.CompareAndSwap(&name, nil)
	stopped := false
	c := env.Change{Why: "its data is restored", Scope: env.OnlyMember, DryRun: o.DryRun}
	if isPaired {
		c.Scope, c.EndHolds = env.Whole, true
	}
	c.Check = func() error {
		m := n.Member()
		switch {
		case isPaired != (len(n.Config().Join) > 0) || (isPaired && (m == nil || !n.Alone())):
			return errNotAlone()
		case m == nil:
			return recipes.ErrClosed
		case isPaired:
			r.PeerURL = n.Cluster().Own.PeerURL
		}
		if err := n.plan(ctx, r, m, from, o, &did); err != nil || o.DryRun {
			return err
		}
		name = did.From.Name
		n.reads.Store(&name)
		if err := r.TakeIn(ctx); err != nil {
			return err
		}
		n.Events.Add(events.Event{Type: "restoring", Name: did.From.Path, Text: "data is being restored from " + did.From.Path})
		return nil
	}
	c.Apply = func(context.Context) error {
		stopped = true
		state := n.State()
		if isPaired {
			data, err := env.LookAt(n.Dir)
			if err != nil {
				return err
			}
			if len(data.List) > 1 {
				return errNotAlone()
			}
			state = rules.TakenOver(state, bootstrap.NewState().ID, data.End, nil)
			id = state.ID
		}
		return n.awaitHolders(r, &did, &state)
	}
	if err = n.Change(ctx, c); n.ID() == id && n.Err() == nil { // a new ID in the state file means success, even after an error
		err = nil
	}
	if stopped && n.Life.Err() == nil {
		n.AwaitService()
	}
	if stopped && err == nil {
		n.Events.Add(events.Event{Type: "restored", Name: did.From.Path, Text: "data was restored from " + did.From.Path + "; the previous data is retained as " + did.Kept})
	}
	return did, err
}

// plan finds what is to replace the data of the member m, and says in did what would happen.
func (n *Backup) plan(ctx context.Context, r *replace.Data, m *embed.Member, from string, o Options, did *Restored) error {
	if err := r.Find(from); err != nil {
		return err
	}
	did.From, did.Warning = r.From, r.Warning
	did.Lost = replace.LostSince(r.From.Revision, m.Revision())
	if err := r.Check(m.Status().Quota); err != nil {
		return err
	}
	if o.DryRun && !o.NoWait {
		did.Wait = replace.HeldNow(ctx, n.Etcd(), n.Log)
	}
	return nil
}

// awaitHolders waits until all leases of holders in the old data have ended, and then commits the
// restore.
func (n *Backup) awaitHolders(r *replace.Data, did *Restored, state *bootstrap.State) error {
	stopped := time.Now()
	held, known := r.Held(true)
	did.Wait = held
	if held > 0 {
		free := stopped.Add(held)
		n.holders.Store(&free)
		defer n.holders.Store(nil)
		n.Log.Info("a restore waits until the locks of other processes are free", "for", held)
	}
	select {
	case <-time.After(time.Until(stopped.Add(held))):
	case <-n.Life.Done():
		return recipes.ErrClosed
	}
	kept, err := r.Order(state, known, time.Now())
	did.Kept = kept
	return err
}

// Waiting returns the problem of a node that serves nothing, because a restore waits for old leases.
func (n *Backup) Waiting() []problem.Problem {
	if p := n.recovering.Load(); p != nil {
		return []problem.Problem{*p}
	}
	free := n.holders.Load()
	if free == nil {
		return nil
	}
	return []problem.Problem{{Code: "restore-waits", What: "nothing is served until " + free.UTC().Format(time.RFC3339), Why: "data is being restored, and a process may hold a lock of the old data until then",
		Do: "wait; or restart the node to get its old data back, stop all programs that use it, and restore with --no-wait"}}
}

// A paired machine may be alone: it has invited in vain, the others have left, or it has taken over. It then
// restores as a single node does, by replacing its data. It records that as a take-over of its own cluster.
// So a former member that returns with old data gives that data up, and joins.

// Alone reports whether this node is paired, is the only member, and sees no other node of its cluster.
func (n *Backup) Alone() bool {
	s := n.Setup()
	m := n.Member()
	return s.Paired && s.Cluster != nil && m != nil && len(m.Members()) == 1 && s.Cluster.Member.State().Member &&
		!slices.ContainsFunc(s.Cluster.Driver.Status().Nodes, func(x bootstrap.NodeStatus) bool { return (x.RPC || x.Gossip) && x.Phase != "left" })
}

func errNotAlone() error {
	return &problem.Error{Problem: problem.Problem{Code: "restore-cluster", What: "nothing was restored", Why: "this node was paired meanwhile", Do: "run the command again"}, Err: embed.ErrSnapshot}
}
