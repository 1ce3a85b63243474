// Package envtest provides fakes for testing a feature without a running node.
package envtest

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/bootstrap/rpc"
	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/node/internal/env"
)

// New returns the Env of a node that has started, with a directory of its own and the ID cfg.Name.
func New(t testing.TB, cfg env.Config) (*env.Env, env.Owner) {
	cfg.DataDir = t.TempDir()
	e, owner := env.New(t.Context(), cfg)
	owner.Publish(func(s *env.Setup) { s.ID = cfg.Name })
	owner.MarkStarted()
	t.Cleanup(func() { owner.MarkStopped(nil) })
	return e, owner
}

// A Driver is a fake driver. It reports the status that the test sets, and completes a requested round immediately.
type Driver struct {
	// Calls gets the name of each request of a feature: leave, part, rejoin or give up.
	Calls chan string
	// Stalled keeps it from completing any round.
	Stalled bool

	mu      sync.Mutex
	status  bootstrap.DriverStatus
	changed wait.Notifier
}

// Join gives the node a cluster whose driver shows that status.
func Join(owner env.Owner, status bootstrap.DriverStatus) *Driver {
	d := &Driver{Calls: make(chan string, 16), status: status}
	owner.Publish(func(s *env.Setup) { s.Cluster = &env.Cluster{Driver: d, Member: d} })
	return d
}

// Set changes the status.
func (d *Driver) Set(change func(*bootstrap.DriverStatus)) {
	d.mu.Lock()
	defer d.mu.Unlock()
	change(&d.status)
	d.changed.Broadcast()
}

// The methods below implement [env.MemberDriver].

func (d *Driver) Status() bootstrap.DriverStatus {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.status
}

func (d *Driver) Changed() <-chan struct{} {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.changed.Changed()
}

func (d *Driver) PollNow() {
	if !d.Stalled {
		d.Set(func(s *bootstrap.DriverStatus) { s.ProbedAt = time.Now() })
	}
}

func (d *Driver) Close()                                   {}
func (d *Driver) OnProbe(rpc.Caller)                       {}
func (d *Driver) SetGathering(bool)                        {}
func (d *Driver) PeerStatus() rules.PeerStatus             { return rules.PeerStatus{} }
func (d *Driver) State() rules.State                       { return d.Status().State }
func (d *Driver) Leave(context.Context, bool) error        { d.Calls <- "leave"; return nil }
func (d *Driver) Part(context.Context) error               { d.Calls <- "part"; return nil }
func (d *Driver) Rejoin(context.Context) error             { d.Calls <- "rejoin"; return nil }
func (d *Driver) GiveUp(context.Context, rules.Hash) error { d.Calls <- "give up"; return nil }

// Code returns the code of the problem in err, or "".
func Code(err error) string {
	if p, ok := errors.AsType[*problem.Error](err); ok {
		return p.Code
	}
	return ""
}
