package bootstrap_test

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/bootstrap/rules"
)

// Inspect and the methods below implement bootstrap.Member.
func (n *vnode) Inspect() (bootstrap.MemberData, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return bootstrap.MemberData{Data: n.dir}, nil
}

func (n *vnode) Start(_ context.Context, r *rules.Roster, fresh bool) error {
	n.mu.Lock()
	n.starts++
	if err := n.startErr; err != nil || n.crashed {
		n.mu.Unlock()
		return errors.Join(err, errCrashed)
	}
	if fresh {
		n.dir, n.roster = rules.DataPresent, r
	}
	ready, began := make(chan struct{}), n.roster
	n.ready = ready
	n.mu.Unlock()
	n.w.recordStart(n, began)
	return nil
}

// recordStart records that n started a member of r, and marks r's members ready once a quorum is running.
func (w *fleet) recordStart(n *vnode, r *rules.Roster) {
	h := r.Hash()
	w.mu.Lock()
	if w.live[h] == nil {
		w.live[h] = map[string]bool{}
	}
	w.live[h][n.own.Advertise.ID] = true
	all := slices.Clone(w.all)
	w.mu.Unlock()
	var ready []chan struct{}
	for _, m := range all {
		m.mu.Lock()
		if m.ready != nil && m.roster != nil && m.roster.Hash() == h {
			ready = append(ready, m.ready)
		}
		m.mu.Unlock()
	}
	if len(ready) >= rules.Quorum(r.Voters) {
		time.AfterFunc(20*time.Millisecond, func() {
			w.mu.Lock()
			defer w.mu.Unlock()
			for _, c := range ready {
				select {
				case <-c:
				default:
					close(c)
				}
			}
		})
	}
}

func (n *vnode) Ready() <-chan struct{} {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.ready
}

func (n *vnode) IDs() (uint64, uint64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	h := n.roster.Hash()
	return uint64(h[0]) + 1, uint64(n.own.Advertise.ID[0]) + 1
}

func (n *vnode) Stop(context.Context) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.ready = nil
	return nil
}

func (n *vnode) Discard(context.Context) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.ready = nil
	n.dir = rules.DataNone
	n.roster = nil
	return nil
}

func (n *vnode) isRunning() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.ready != nil
}
