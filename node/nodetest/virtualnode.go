package nodetest

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/recipes"
)

// A VirtualNode is an etcd server in virtual time and the first process on it.
// It is a recipes.Source, without sockets or gossip. Its methods may be called
// from any goroutine of the bubble.
type VirtualNode struct {
	t      testing.TB
	seed   int64
	rand   *rand.Rand
	member *embed.Member
	began  time.Time
	self   *Process

	waiting    chan struct{}  // holds a token while Elapse waits for the bubble
	ending     chan struct{}  // closed when the test's function has returned
	background sync.WaitGroup // delayed requests, and exiting processes

	mu             sync.Mutex
	ended          bool
	faults         *Faults
	leaderless     time.Time
	noSpaceUntil   time.Time
	leaderNotifier wait.Notifier // signals that a process may have lost the leader
	processes      map[string]*Process
	started        map[string]int
	injected       map[Fault]int
	observed       map[Fault]int
	trace          []string // the last maxTraceLines lines
	dropped        int
}

// startVirtual starts a VirtualNode that ends with t. t must belong to a bubble.
func startVirtual(t *testing.T, seed int64, dir string) *VirtualNode {
	log, stop := testLog(t, slog.LevelError) // etcd warns of every request that is refused
	v := &VirtualNode{
		t: t, seed: seed, rand: rand.New(rand.NewPCG(uint64(seed), 0)), began: time.Now(),
		waiting: make(chan struct{}, 1), ending: make(chan struct{}),
		processes: map[string]*Process{}, started: map[string]int{},
		injected: map[Fault]int{}, observed: map[Fault]int{},
	}
	m, err := embed.StartVirtual(t.Context(), embed.Config{Name: "virtual", Dir: dir, Logger: log})
	if err != nil {
		t.Fatalf("start a server in virtual time: %v", err)
	}
	v.member = m
	t.Cleanup(func() {
		v.shutdown()
		stop()
	})
	<-m.Ready()
	v.self = v.newProcess("self", 1, recipes.Options{})
	return v
}

// shutdown crashes all processes, so they release nothing, and then stops the server.
func (v *VirtualNode) shutdown() {
	v.mu.Lock()
	v.ended = true
	v.mu.Unlock()
	close(v.ending)
	if v.self != nil {
		v.self.Crash()
	}
	for _, p := range v.allProcesses() {
		p.Crash()
	}
	v.background.Wait()
	if err := v.member.Stop(context.Background()); err != nil {
		v.t.Errorf("stop the server: %v", err)
	}
}

func (v *VirtualNode) allProcesses() []*Process {
	v.mu.Lock()
	defer v.mu.Unlock()
	var ps []*Process
	for _, p := range v.processes {
		ps = append(ps, p)
	}
	return ps
}

// Recipes returns the first process's access to the recipes; it makes a
// VirtualNode a recipes.Source.
func (v *VirtualNode) Recipes() *recipes.Client { return v.self.Recipes() }

// Etcd returns the first process's etcd client. It gets faults, like the client
// of any process.
func (v *VirtualNode) Etcd() *clientv3.Client { return v.self.Etcd() }

// Self returns the first process, for example to crash or pause it.
func (v *VirtualNode) Self() *Process { return v.self }

// Server returns an etcd client without injected faults. Use it to check what
// the server really holds.
func (v *VirtualNode) Server() *clientv3.Client { return v.member.Client() }

// Seed returns the seed of this run.
func (v *VirtualNode) Seed() int64 { return v.seed }

// Rand returns a source of randomness that is derived from the seed and is
// independent of the faults. It must not be used by two goroutines at a time.
func (v *VirtualNode) Rand() *rand.Rand { return v.rand }

// Process returns the process of that name, and starts it if there is none or
// if it has crashed. opts apply only if the process is started. Owner defaults
// to the name, and CloseEtcd has no effect. A start that is refused fails the
// test.
func (v *VirtualNode) Process(name string, opts ...recipes.Options) *Process {
	v.mu.Lock()
	defer v.mu.Unlock()
	p := v.processes[name]
	switch {
	case v.ended && p == nil:
		return v.self // self has ended too
	case v.ended, p != nil && !p.Crashed():
		return p
	}
	var o recipes.Options
	if len(opts) > 0 {
		o = opts[0]
	}
	v.started[name]++
	p = v.newProcess(name, v.started[name], o)
	v.processes[name] = p
	return p
}

// Faults starts to inject seeded faults into all processes, including future
// ones. It leaves out processes on which Process.Faults or Process.Heal was
// called. Without an argument it uses DefaultFaults.
func (v *VirtualNode) Faults(f ...Faults) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.faults = faultsOrDefault(f)
}

// Heal ends all faults, pauses and periods without a leader, in all processes.
// Requests that are on their way may still arrive.
func (v *VirtualNode) Heal() {
	v.mu.Lock()
	v.faults = nil
	v.leaderless, v.noSpaceUntil = time.Time{}, time.Time{}
	v.mu.Unlock()
	for _, p := range append(v.allProcesses(), v.self) {
		p.Heal()
		p.link.inheritFaults()
	}
}

// LoseLeader cuts all processes off from any raft leader for the time d; see
// NoLeader. It returns at once.
func (v *VirtualNode) LoseLeader(d time.Duration) {
	v.tracef("no leader for %v", d)
	v.countInjected(NoLeader)
	v.mu.Lock()
	v.leaderless = time.Now().Add(d)
	v.mu.Unlock()
	v.notifyLeaderChange()
}

// NoSpace makes the server refuse all calls that need space, for the time d; see the
// Fault of that name. It returns at once.
func (v *VirtualNode) NoSpace(d time.Duration) {
	v.tracef("no space for %v", d)
	v.countInjected(NoSpace)
	v.mu.Lock()
	defer v.mu.Unlock()
	v.noSpaceUntil = time.Now().Add(d)
}

func (v *VirtualNode) hasSpace() bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	return !time.Now().Before(v.noSpaceUntil)
}

// notifyLeaderChange wakes the watches that require a leader.
func (v *VirtualNode) notifyLeaderChange() {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.leaderNotifier.Broadcast()
}

func (v *VirtualNode) leaderChanged() <-chan struct{} {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.leaderNotifier.Changed()
}

// LeaseOf returns the lease of a key on the server, such as the Key of a
// recipes.Held. It returns 0 if there is no such key, or it has no lease.
func (v *VirtualNode) LeaseOf(key string) clientv3.LeaseID {
	r, err := v.Server().Get(context.Background(), key)
	if err != nil {
		v.t.Errorf("look for the lease of %s: %v", key, err)
		return 0
	}
	if len(r.Kvs) == 0 {
		return 0
	}
	return clientv3.LeaseID(r.Kvs[0].Lease)
}

// ExpireLease ends a lease on the server now, without telling its owner, and
// reports whether the lease existed. This simulates a lease that expired on the
// server while its owner still considered it valid. It also simulates etcdctl
// lease revoke.
func (v *VirtualNode) ExpireLease(id clientv3.LeaseID) bool {
	v.tracef("lease %x expires", int64(id))
	_, err := v.Server().Revoke(context.Background(), id)
	if err != nil && !errors.Is(err, rpctypes.ErrLeaseNotFound) {
		v.t.Errorf("expire lease %x: %v", int64(id), err)
	}
	return err == nil
}

// Compact compacts the server's history up to now. It first puts the key
// /quorate/nodetest, so that even the newest watch can fall behind the compaction.
func (v *VirtualNode) Compact() {
	v.tracef("compaction")
	v.countInjected(Compaction)
	if _, err := v.compact(); err != nil {
		v.t.Errorf("compact: %v", err)
	}
}

func (v *VirtualNode) compact() (rev int64, err error) {
	r, err := v.Server().Put(context.Background(), "/quorate/nodetest", "compaction")
	if err != nil {
		return 0, err
	}
	rev = r.Header.Revision
	_, err = v.Server().Compact(context.Background(), rev)
	if errors.Is(err, rpctypes.ErrCompacted) {
		err = nil // another compaction came first, and went further
	}
	return rev, err
}

// Elapse lets d of virtual time pass, and returns when every goroutine of the bubble
// is blocked. All work that was due is then done. Use it instead of synctest.Wait,
// which only one goroutine may call at a time, and which Process.Crash calls too.
// Several goroutines may call Elapse at once.
func (v *VirtualNode) Elapse(d time.Duration) {
	time.Sleep(d)
	v.awaitIdle()
}

// awaitIdle returns when every other goroutine waits for something.
func (v *VirtualNode) awaitIdle() {
	v.waiting <- struct{}{} // synctest.Wait is for one goroutine at a time
	synctest.Wait()
	<-v.waiting
}

func (v *VirtualNode) currentFaults() *Faults {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.faults
}

func (v *VirtualNode) leaderlessUntil() time.Time {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.leaderless
}

// runAfter runs f after d, unless the test ends first.
func (v *VirtualNode) runAfter(d time.Duration, f func(context.Context)) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.ended {
		return
	}
	v.background.Go(func() {
		t := time.NewTimer(d)
		defer t.Stop()
		select {
		case <-t.C:
			f(context.Background())
		case <-v.ending:
		}
	})
}
