package rekey

import (
	"context"
	"crypto/rand"
	"errors"
	"sync"
	"time"

	"github.com/quorate/quorate/bootstrap/rpc"
	"github.com/quorate/quorate/internal/pki"
	"github.com/quorate/quorate/node/internal/datadir"
	"github.com/quorate/quorate/node/internal/env"
)

// This file is each machine's side of a secret rotation. The coordinator is in rotation.go.

const (
	stepInspect  = "look"      // the request that only reads a machine's state
	readyTimeout = time.Second // how long that request waits for a quorum
)

// A stepSequencer orders the requests that reach this node: inspections, which read its state, and steps, which change
// its secrets. Each inspection issues a new ticket, and a step needs the latest one. So a delayed step from a dead
// coordinator changes nothing once the next coordinator has read the state.
type stepSequencer struct {
	mu     sync.Mutex
	ticket string     // empty if no step is allowed
	seen   secretPair // the secrets that were reported together with that ticket
	busy   bool       // a step runs
	failed string     // the error of the last step
}

// Serve handles another node's request. The response to a step may be lost, since the step may close its connection.
func (ch *Changer) Serve(ctx context.Context, req rpc.SecretRequest) rpc.SecretResponse {
	if req.Step == stepInspect {
		return ch.Inspect(ctx)
	}
	change, err := ch.beginStep(req)
	if err != nil {
		return rpc.SecretResponse{ID: ch.ID(), Failed: err.Error()}
	}
	ch.ChangeAsync(change, ch.endStep)
	return rpc.SecretResponse{ID: ch.ID()}
}

// Inspect returns the fingerprints of this node's secrets, and issues a new ticket.
func (ch *Changer) Inspect(ctx context.Context) rpc.SecretResponse {
	s := &ch.steps
	s.mu.Lock()
	keys := ch.Identity.Secrets()
	s.ticket, s.seen = "", secretPair{Primary: keys.SecretFingerprint(), Secondary: keys.Secondary().SecretFingerprint()}
	if !s.busy && !ch.Restarting() {
		s.ticket = rand.Text()
	}
	resp := rpc.SecretResponse{ID: ch.ID(), Paired: ch.Setup().Paired, Primary: s.seen.Primary, Secondary: s.seen.Secondary, Ticket: s.ticket, Failed: s.failed}
	s.mu.Unlock()
	if resp.Ticket != "" {
		// After a linearizable read the member follows the leader and has all commits, so the next machine may stop.
		ctx, cancel := context.WithTimeout(ctx, readyTimeout)
		defer cancel()
		resp.Ready = ch.Ready(ctx) == nil
	}
	return resp
}

// beginStep validates a step, and returns the Change that applies it. The caller runs that, and then calls endStep.
func (ch *Changer) beginStep(req rpc.SecretRequest) (env.Change, error) {
	s := &ch.steps
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ticket == "" || req.Ticket != s.ticket {
		return env.Change{}, errors.New("the step is stale: another caller has read this machine's state meanwhile")
	}
	s.ticket = ""
	s.busy = true
	s.failed = ""
	seen := s.seen
	var before, after datadir.Paired
	return env.Change{
		Why: "the cluster's secret changes, step " + req.Step, Scope: env.OnlySecrets,
		Check: func() error {
			p, err := ch.Dir.ReadPaired()
			if err != nil {
				return err
			}
			if p == nil || !ch.Setup().Paired {
				return errors.New("it is not paired")
			}
			before = *p
			after, err = afterStep(before, seen, stepKind(req.Step), req.Secret)
			return err
		},
		Apply: func(context.Context) error { return after.Write(ch.Dir) },
		Undo:  func() error { return before.Write(ch.Dir) },
	}, nil
}

// endStep records the result of the step.
func (ch *Changer) endStep(err error) {
	s := &ch.steps
	s.mu.Lock()
	defer s.mu.Unlock()
	s.busy = false
	if err != nil {
		s.failed = err.Error()
	}
}

// afterStep returns the file's content after a step. The step was chosen for the secrets in seen.
func afterStep(p datadir.Paired, seen secretPair, k stepKind, secret string) (datadir.Paired, error) {
	has := secretPair{Primary: fingerprintOf(p.Secret), Secondary: fingerprintOf(p.Trust)}
	if has.Secondary == has.Primary {
		has.Secondary = ""
	}
	if has != seen {
		return p, errors.New("its secrets have changed since the caller read its state")
	}
	next, ok := secretsAfter(secretPair{Primary: p.Secret, Secondary: p.Trust}, k, secret)
	if !ok {
		return p, errors.New("the step does not apply to its secrets")
	}
	p.Secret, p.Trust = next.Primary, next.Secondary
	return p, p.Check()
}

// fingerprintOf returns "" for a text that is not a valid secret.
func fingerprintOf(text string) string {
	s, _ := pki.ParseSecret(text)
	return s.Fingerprint()
}
