package nodetest

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/quorate/quorate/internal/wait"
)

// A link injects faults between one process and the server. A call waits while the process is paused, and fails if it
// is dead. Then a fault is drawn. The call fails if there is no leader, and is otherwise executed. The response also
// waits during a pause, and is lost if the process is dead.
type link struct {
	v      *VirtualNode
	name   string // names the process and its incarnation
	source *faultSource

	mu         sync.Mutex
	faults     *Faults       // used only if overridden
	overridden bool          // use faults instead of the VirtualNode's; nil faults then means none
	paused     chan struct{} // closed by resume; nil = running
	leaderless time.Time     // the process has no leader until this time

	killed chan struct{} // closed by kill
	once   sync.Once
}

func newLink(v *VirtualNode, name string) *link {
	return &link{v: v, name: name, source: newFaultSource(v.seed, name), killed: make(chan struct{})}
}

func (l *link) setFaults(f *Faults) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.faults, l.overridden = f, true
}

// inheritFaults makes the link follow the VirtualNode's faults again.
func (l *link) inheritFaults() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.faults, l.overridden = nil, false
}

func (l *link) currentFaults() *Faults {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.overridden {
		return l.faults
	}
	return l.v.currentFaults()
}

func (l *link) setLeaderless(until time.Time) {
	l.mu.Lock()
	l.leaderless = until
	l.mu.Unlock()
	l.v.notifyLeaderChange()
}

// leaderlessUntil returns when the period without a leader ends. The result is in the
// past if there is a leader.
func (l *link) leaderlessUntil() time.Time {
	l.mu.Lock()
	own := l.leaderless
	l.mu.Unlock()
	if all := l.v.leaderlessUntil(); all.After(own) {
		return all
	}
	return own
}

func (l *link) hasLeader() bool { return !time.Now().Before(l.leaderlessUntil()) }

func (l *link) pause() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.paused == nil {
		l.paused = make(chan struct{})
	}
}

func (l *link) resume() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.paused != nil {
		close(l.paused)
		l.paused = nil
	}
}

// kill marks the process as dead, and reports whether it was alive until now.
func (l *link) kill() (first bool) {
	l.once.Do(func() { first = true; close(l.killed) })
	return first
}

func (l *link) isDead() bool { return wait.Closed(l.killed) }

// errDead returns the error for calls of a dead process. It wraps context.Canceled, so
// no client retries the call.
func (l *link) errDead() error {
	return fmt.Errorf("process %s has exited: %w", l.name, context.Canceled)
}

// awaitRunning blocks while the process is paused. It returns an error if the process is dead.
func (l *link) awaitRunning() error {
	for {
		l.mu.Lock()
		paused := l.paused
		l.mu.Unlock()
		if l.isDead() {
			return l.errDead()
		}
		if paused == nil {
			return nil
		}
		select {
		case <-paused:
		case <-l.killed:
		}
	}
}

// sleep waits for d of virtual time, the end of ctx or the process's death.
func (l *link) sleep(ctx context.Context, d time.Duration) error {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-l.killed:
		return l.errDead()
	}
}

// awaitLeader waits for a leader, for at most maxWait.
func (l *link) awaitLeader(ctx context.Context, maxWait time.Duration) (found bool, err error) {
	end := time.NewTimer(maxWait)
	defer end.Stop()
	for {
		leaderChanged := l.v.leaderChanged() // subscribe before the check, so that no change is missed
		if l.hasLeader() {
			return true, nil
		}
		back := time.NewTimer(time.Until(l.leaderlessUntil()))
		select {
		case <-back.C:
		case <-leaderChanged:
		case <-end.C:
			back.Stop()
			return l.hasLeader(), nil
		case <-ctx.Done():
			back.Stop()
			return false, ctx.Err()
		case <-l.killed:
			back.Stop()
			return false, l.errDead()
		}
		back.Stop()
	}
}

// decide draws the fault for one call of method, and records it.
func (l *link) decide(method string, at faultSite) decision {
	d := l.source.decide(method, at, l.currentFaults())
	if d.fault == "" {
		return d
	}
	l.v.countInjected(d.fault)
	l.v.tracef("%s %s: %s", l.name, method, d.fault)
	if d.fault == NoLeader {
		l.setLeaderless(time.Now().Add(d.span))
	}
	return d
}
