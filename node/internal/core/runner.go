package core

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"sync"
	"sync/atomic"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/embed/clientslot"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/node/internal/address"
	"github.com/quorate/quorate/node/internal/diagnosis"
	"github.com/quorate/quorate/node/internal/env"
	"github.com/quorate/quorate/node/internal/fallback"
)

// A Runner runs this node's member. No other code starts or stops the member. It
// is a [bootstrap.Member]: in a cluster the driver calls its methods, and on a single node Start
// calls them. mu guards the fields below it.
type Runner struct {
	n      *Core
	router *clientslot.Slot

	Socket RouterSocket

	tasks   sync.WaitGroup                   // each task ends when its member ends
	ran     atomic.Bool                      // a member has started since the node was created
	removed atomic.Bool                      // the most recent member ended because it was taken off the list
	empty   atomic.Bool                      // the most recent member joined a running cluster with an empty directory
	formed  atomic.Pointer[bootstrap.Roster] // the roster on which the cluster formed; nil if it formed without this node

	died atomic.Pointer[error] // see noteDeath

	// For healing; see runner_heal.go.
	log     atomic.Pointer[logReader]
	damage  atomic.Pointer[string]          // what is wrong with the member's files
	saved   atomic.Pointer[bootstrap.State] // the driver's state
	oldDisk atomic.Bool                     // the disk was set back or copied before this process started

	mu      sync.Mutex
	member  *embed.Member
	remote  *clientslot.Uplink // the connection to the members of other nodes
	unfit   fallback.Cause     // why they serve this process although it has a member
	ready   <-chan struct{}    // closed once the member serves
	leaving *embed.Member      // a member that was asked to stop and has not ended yet
	changed wait.Notifier      // signals each change of member
	tried   chan struct{}      // closed after the first attempt to start a member
	first   error              // the result of that attempt
}

func newRunner(n *Core) *Runner {
	return &Runner{n: n, router: n.Router, Socket: RouterSocket{n: n}, tried: make(chan struct{})}
}

// Current returns the member, nil if none runs, and a channel that closes when
// that changes.
func (h *Runner) Current() (*embed.Member, <-chan struct{}) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.member, h.changed.Changed()
}

func (h *Runner) set(m *embed.Member, ready <-chan struct{}) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.member, h.ready = m, ready
	h.updateRouter()
	h.changed.Broadcast()
}

// Look says what the member directory holds.
func (h *Runner) Look() (bootstrap.MemberData, error) {
	d, err := embed.Look(embed.Config{Dir: h.n.Dir.Member(), WALDir: h.n.Dir.WAL})
	if !errors.Is(err, embed.ErrRestartProcess) { // else the dead member knows more
		h.readLog(stoppedLog(d))
	}
	if err == nil {
		err = h.checkDatabase(d)
	}
	data := env.MemberData(d)
	if h.noteDamage(err) || h.damage.Load() != nil {
		data.Data, err = bootstrap.DataWhole, nil
	}
	if h.damage.Load() != nil || d.Applied.Index > d.LastIndex {
		h.salvage(&data)
	}
	return data, err
}

// Start runs the member on the roster r, or as a single node if r is nil.
func (h *Runner) Start(ctx context.Context, r *bootstrap.Roster, discard bool) error {
	h.formed.Store(r)
	h.empty.Store(false)
	return h.try(func() error {
		if discard {
			if err := h.n.Dir.Discard(); err != nil {
				return err
			}
		}
		return h.run(ctx, h.n.memberConfig(r))
	})
}

// try starts a member, and records the result of the first try.
func (h *Runner) try(start func() error) error {
	err := start()
	h.mu.Lock()
	defer h.mu.Unlock()
	select {
	case <-h.tried:
	default:
		h.first = err
		close(h.tried)
	}
	return err
}

func (h *Runner) run(ctx context.Context, c embed.Config) error {
	h.Socket.Yield()
	started := h.startLog()
	m, err := embed.Start(ctx, c)
	if err != nil {
		h.noteDamage(err)
		h.noteDeath(err)
		h.Socket.Free()
		return h.n.withAdvice(err)
	}
	// A member that was removed while it was off may have learned that and closed its socket already. The driver
	// must see that end, and no failed start.
	if err := h.n.Sockets.Protect(h.n.Sockets.Etcd); err != nil && !errors.Is(err, fs.ErrNotExist) {
		m.Stop(ctx)
		return err
	}
	ready := m.Ready()
	if c.RaftID != 0 {
		ready = h.serving(m)
	}
	h.n.markOwn()
	h.Keep(rules.KeepForPerson) // data that is in use again loses the note by which it could be deleted
	h.removed.Store(false)
	started(m)
	h.ran.Store(true)
	h.set(m, ready)
	return nil
}

// noteDeath has the node end if its member has died while it started, so that no other can start in this process.
// A damaged or removed member gets another directory, so its node goes on.
func (h *Runner) noteDeath(err error) {
	if errors.Is(err, embed.ErrDamaged) || errors.Is(err, embed.ErrRemoved) {
		return
	}
	if _, again := env.LookAt(h.n.Dir); errors.Is(again, embed.ErrRestartProcess) {
		h.died.Store(&err)
	}
}

// Ready is closed once the member has taken part in a quorum. For a member that
// joined a running cluster, it is closed once the member has all writes that
// were acknowledged before.
func (h *Runner) Ready() <-chan struct{} {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.ready
}

// IDs are etcd's cluster and member ID.
func (h *Runner) IDs() (cluster, member uint64) {
	if m, _ := h.Current(); m != nil {
		s := m.Status()
		return s.ClusterID, s.ID
	}
	return 0, 0
}

// Stop stops the member and keeps its directory. A member that died counts as stopped.
func (h *Runner) Stop(ctx context.Context) error {
	died, err := h.stop(ctx)
	if died {
		h.n.Log.Warn("the member that is to be stopped has died", "err", err)
		return nil
	}
	return err
}

// stop stops the member. If the member does not end in time, the next call waits for it again,
// because its directory must not be touched before it has ended. The result died says that the
// member had ended because of a failure.
func (h *Runner) stop(ctx context.Context) (died bool, err error) {
	m := h.take()
	if m == nil {
		return false, nil
	}
	ctx, cancel := context.WithTimeout(ctx, env.StopTimeout)
	defer cancel()
	if err := m.Stop(ctx); err != nil {
		return m.Err() != nil, fmt.Errorf("stop member: %w", err)
	}
	h.letGo()
	return false, nil
}

// take takes the member out of the router, so that calls wait for the next member. It returns the
// member that must be stopped.
func (h *Runner) take() *embed.Member {
	h.mu.Lock()
	m := h.member
	if m == nil {
		m = h.leaving
	}
	h.leaving = m
	was := h.member
	h.mu.Unlock()
	if was != nil {
		h.set(nil, nil)
	}
	return m
}

// lose takes m out of the router, after m has ended because it was removed from the member list.
func (h *Runner) lose(m *embed.Member) {
	if now, _ := h.Current(); now == m {
		h.removed.Store(true)
		h.take()
	}
}

// letGo clears h.leaving, and lets Socket open again.
func (h *Runner) letGo() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.leaving = nil
	h.Socket.Free()
}

// reset prepares for the first start after a Change. The previous member must have ended.
func (h *Runner) reset() {
	h.letGo()
	h.removed.Store(false)
	h.damage.Store(nil)
	h.died.Store(nil)
	h.mu.Lock()
	defer h.mu.Unlock()
	h.tried, h.first = make(chan struct{}), nil
}

// end stops all members when the node closes. Status still shows the most recent member.
func (h *Runner) end(how func(*embed.Member, context.Context) error) error {
	h.mu.Lock()
	member, leaving := h.member, h.leaving
	h.mu.Unlock()
	ctx, cancel := context.WithTimeout(context.Background(), env.StopTimeout)
	defer cancel()
	var errs []error
	for _, m := range []*embed.Member{member, leaving} {
		if m == nil {
			continue
		}
		if err := how(m, ctx); err != nil && !(m == leaving && m.Err() != nil) { // the leaving member's error was reported when it was stopped
			errs = append(errs, fmt.Errorf("stop member: %w", err))
		}
	}
	h.tasks.Wait()
	return errors.Join(errs...)
}

// Discard stops the member and moves its directory aside.
func (h *Runner) Discard(ctx context.Context) error {
	if _, err := h.stop(ctx); err != nil {
		return err // the member may still write to the directory
	}
	return h.n.Dir.Discard()
}

// memberConfig returns the member's configuration for the roster r, or for a single node if r is nil.
func (n *Core) memberConfig(r *bootstrap.Roster) embed.Config {
	f := n.Identity.Current().Files
	c := embed.Config{
		Name: n.state.ID, Dir: n.Dir.Member(), WALDir: n.cfg.WALDir,
		PeerURL: address.PeerURL(n.state.Ports.Raft), ListenURL: n.raft.listenURL, Token: "quorate/v1/" + env.SingleCluster + "/" + n.state.ID,
		PeerTLS: embed.PeerTLS{
			CertFile: f.CertFile, KeyFile: f.KeyFile, ClientCertFile: f.ClientCertFile, ClientKeyFile: f.ClientKeyFile,
			CAFile: f.CAFile, ServerName: f.ServerName, AllowedCNs: f.AllowedCNs,
		},
		Socket: n.Sockets.Etcd, SocketMode: n.Sockets.Mode, Meanwhile: n.Router,
		Tick: n.Config().Timing.Tick, Election: n.Config().Timing.Election, MinFreeBytes: diagnosis.MinFreeBytes, QuotaBytes: n.Config().Database,
		Logger: n.Log, OnFatal: n.fatal, EtcdConfig: n.cfg.EtcdConfig, Governed: n.parts.Remove, LargeRequests: n.cfg.LargeRequests,
		BeforeCopy: n.compareFirst, AllowUntestedEtcd: n.cfg.AllowUntestedEtcd,
	}
	if n.raft.peerURL != "" {
		c.PeerURL = n.raft.peerURL
	}
	if r != nil {
		c.InitialCluster, c.Token = r.InitialCluster(), r.Token()
		c.PeerURL = n.raft.peerURL // this node's present address, where it answers the others
	}
	return c
}
