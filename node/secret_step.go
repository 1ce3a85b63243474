package node

import (
	"context"
	"crypto/rand"
	"errors"
	"sync"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/internal/pki"
	"github.com/quorate/quorate/node/internal/rotate"
)

// This file has what each machine does in a change of the secret. secret_change.go has the code that directs
// the change.

const (
	secretLook      = "look"      // the request that only reads a machine's state
	secretReadyWait = time.Second // how long that request waits for a majority
)

// secretSteps orders the requests that reach this node: looks, which read its state, and steps, which
// change its secrets. Each look issues a new ticket, and a step needs the latest ticket. So a delayed step
// from a dead caller changes nothing once the next caller has read the state.
type secretSteps struct {
	mu     sync.Mutex
	ticket string         // empty if no step is allowed
	seen   rotate.Secrets // the secrets that were reported together with that ticket
	busy   bool           // a step runs
	failed string         // the error of the last step
}

// serveSecret answers another node's request. The answer to a step may be lost, since the step closes the port.
func (n *Node) serveSecret(ctx context.Context, q bootstrap.SecretRequest) bootstrap.SecretAnswer {
	if q.Step == secretLook {
		return n.lookAtSecrets(ctx)
	}
	r, err := n.admitSecretStep(q)
	if err != nil {
		return bootstrap.SecretAnswer{ID: n.id(), Failed: err.Error()}
	}
	n.renewLater(r, n.secretSteps.end)
	return bootstrap.SecretAnswer{ID: n.id()}
}

func (n *Node) lookAtSecrets(ctx context.Context) bootstrap.SecretAnswer {
	s := &n.secretSteps
	s.mu.Lock()
	keys := n.identity.secrets.Load()
	s.ticket, s.seen = "", rotate.Secrets{Shows: keys.SecretFingerprint(), Also: keys.Also().SecretFingerprint()}
	if !s.busy && !n.renewing.Load() {
		s.ticket = rand.Text()
	}
	a := bootstrap.SecretAnswer{ID: n.id(), Paired: n.setup().paired, Shows: s.seen.Shows, Also: s.seen.Also, Ticket: s.ticket, Failed: s.failed}
	s.mu.Unlock()
	if a.Ticket != "" {
		// After a linearizable read the member follows the leader and has all commits, so the next machine may stop.
		ctx, cancel := context.WithTimeout(ctx, secretReadyWait)
		defer cancel()
		a.Ready = n.Ready(ctx) == nil
	}
	return a
}

// admitSecretStep checks one step of a change of the secret, and returns the restart (see renew) that
// carries it out. The caller runs that restart, and then calls secretSteps.end.
func (n *Node) admitSecretStep(q bootstrap.SecretRequest) (renewal, error) {
	s := &n.secretSteps
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ticket == "" || q.Ticket != s.ticket {
		return renewal{}, errors.New("the step is stale: another caller has read this machine's state meanwhile")
	}
	s.ticket, s.busy, s.failed = "", true, ""
	seen := s.seen
	var before, after paired
	return renewal{
		why: "the cluster's secret changes, step " + q.Step,
		check: func() error {
			p, err := readPaired(n.dir)
			if err != nil {
				return err
			}
			if p == nil || !n.setup().paired {
				return errors.New("it is not paired")
			}
			before = *p
			after, err = before.afterStep(seen, rotate.Kind(q.Step), q.Secret)
			return err
		},
		change: func(context.Context) error { return after.write(n.dir) },
		undo:   func() error { return before.write(n.dir) },
	}, nil
}

func (s *secretSteps) end(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.busy = false; err != nil {
		s.failed = err.Error()
	}
}

// afterStep returns the file's content after a step. The step was chosen for the secrets in seen.
func (p paired) afterStep(seen rotate.Secrets, k rotate.Kind, fresh string) (paired, error) {
	has := rotate.Secrets{Shows: fingerprintOf(p.Secret), Also: fingerprintOf(p.Trust)}
	if has.Also == has.Shows {
		has.Also = ""
	}
	if has != seen {
		return p, errors.New("its secrets have changed since the caller read its state")
	}
	next, ok := rotate.Apply(rotate.Secrets{Shows: p.Secret, Also: p.Trust}, k, fresh)
	if !ok {
		return p, errors.New("the step does not apply to its secrets")
	}
	p.Secret, p.Trust = next.Shows, next.Also
	return p, p.check()
}

// fingerprintOf returns "" for a text that is not a valid secret.
func fingerprintOf(text string) string {
	s, _ := pki.ParseSecret(text)
	return s.Fingerprint()
}
