// Package rekey changes the cluster secret while the machines run. It is for machines that got the secret by pairing
// (see package pairer), rather than from their configuration. The change takes several steps: plan.go decides
// which is next, rotation.go sends it, and step.go carries it out on each machine.
package rekey

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/quorate/quorate/bootstrap/rpc"
	"github.com/quorate/quorate/internal/pki"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/node/internal/diagnosis"
	"github.com/quorate/quorate/node/internal/env"
	"github.com/quorate/quorate/node/internal/events"
	"github.com/quorate/quorate/node/internal/pairing"
	"github.com/quorate/quorate/recipes"
)

// ErrSecretChange is node.ErrSecretChange.
var ErrSecretChange = errors.New("node: secret not changed")

// Node is what a Changer needs of the core.
type Node interface {
	Facts() diagnosis.Facts
	Ready(context.Context) error
	Change(context.Context, env.Change) error
	ChangeAsync(env.Change, func(error))
}

// Held is a lock that this node holds.
type Held interface {
	Valid() bool
	Release(context.Context) error
}

// A Changer is a node's part in secret rotations: it coordinates one, or applies the steps that another node sends.
type Changer struct {
	*env.Env
	Node
	// TryLock takes the lock of that name in the cluster, or returns recipes.ErrLocked.
	TryLock func(ctx context.Context, name string) (Held, error)
	// Send sends a request to the Serve of another node.
	Send func(context.Context, netip.AddrPort, rpc.SecretRequest) (rpc.SecretResponse, error)
	// Invite opens an invitation for a change by codes.
	Invite func(ctx context.Context, allow func(context.Context, pairing.Caller) bool) (*pairing.Invitation, error)

	steps stepSequencer
}

// Options has the fields of node.ChangeSecretOptions, which documents them. Progress is required.
type Options struct {
	Without  []string
	ByCode   bool
	Progress func(Step)
}

// Step has the fields of node.SecretStep, which documents them.
type Step struct {
	Round   int
	Machine string
	Text    string
	Code    string
	Link    string
	Waiting []string
}

// Changed has fields of node.SecretChanged, which documents them.
type Changed struct {
	Fingerprint string
	Machines    []string
	Without     []string
}

const (
	// Lock is the name of the lock that allows one change at a time in a cluster.
	Lock = "quorate.secret"

	pollInterval   = 20 * time.Millisecond
	initialTimeout = 3 * time.Second  // for a machine that is unreachable before the first step
	stepTimeout    = 45 * time.Second // for a machine after that, and for a quorum
	maxStepTries   = 5
)

// Run gives all paired machines a new secret.
func (ch *Changer) Run(ctx context.Context, opts Options) (Changed, error) {
	ctx, cancel := ch.WithLifetime(ctx)
	defer cancel()
	switch {
	case ch.Ctx.Err() != nil:
		return Changed{}, fmt.Errorf("%w: %w", ErrSecretChange, context.Cause(ch.Ctx))
	case ch.Starting():
		return Changed{}, env.StartingError(ErrSecretChange)
	case len(ch.Config().Join) == 0:
		return Changed{}, newError("node-alone", "this node is not in a cluster",
			"it is not paired, so no other machine knows its secret", "leave the secret as it is; to pair this machine: peer invite")
	case !ch.Setup().Paired:
		return Changed{}, errStaticSecret("this machine")
	}
	held, err := ch.lockSecret(ctx)
	if err != nil {
		return Changed{}, err
	}
	defer func() {
		ctx, cancel := context.WithTimeout(ch.Ctx, initialTimeout)
		defer cancel()
		_ = held.Release(ctx) // after an error the release continues in the background
	}()
	r := &rotation{node: ch, opts: opts, held: held, secret: pki.NewSecret()}
	defer func() { r.code.invitation.Withdraw() }()
	if err := r.run(ctx); err != nil {
		return Changed{}, err
	}
	done := Changed{Fingerprint: r.secret.Fingerprint(), Without: r.names(r.isExcluded),
		Machines: r.names(func(m *machine) bool { return !r.isExcluded(m) })}
	ch.Events.Add(events.Event{Type: "secret_changed", Text: "the cluster's secret is now " + done.Fingerprint})
	return done, nil
}

// lockSecret prevents two concurrent changes: each would replace the secret that the other is about to use.
func (ch *Changer) lockSecret(ctx context.Context) (Held, error) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	held, err := ch.TryLock(ctx, Lock)
	switch {
	case errors.Is(err, recipes.ErrLocked):
		return nil, newError("secret-busy", "the secret is being changed already", "another call holds the lock "+Lock,
			"wait until that change finishes; if its machine has died, try again in "+ch.Config().TTL.String())
	case err != nil:
		return nil, fmt.Errorf("%w: %w", ErrSecretChange, err)
	}
	return held, nil
}

// A rotation is one call of Run.
type rotation struct {
	node     *Changer
	opts     Options
	held     Held
	secret   pki.Secret
	machines []*machine
	excluded []string // IDs
	code     pendingInvitation

	last  attempt // the last step that was sent
	tries int     // how often it was sent; 0 before the first step
}

// An attempt identifies a step, so that a retry can be distinguished from a new step.
type attempt struct {
	id   string
	kind stepKind
	from secretPair
}

// run reads the state of all machines before each step, so it needs no response to a step and persists nothing.
func (r *rotation) run(ctx context.Context) error {
	for r.discover(); len(r.machines) == 0; r.discover() {
		if err := r.pause(ctx); err != nil {
			return err
		}
	}
	if err := r.exclude(r.opts.Without); err != nil {
		return err
	}
	var waitsFor error // as of the last complete inspectAll
	for since := time.Now(); ; {
		r.inspectAll(ctx)
		if ctx.Err() != nil {
			return r.errInterrupted(ctx, waitsFor)
		}
		if err := r.checkFeasible(); err != nil {
			return err
		}
		s := r.next()
		waitsFor = nil
		switch m := r.machines[s.Machine]; s.Kind {
		case stepDone:
			return nil
		case stepStuck:
			return newError("secret-waits", "the secret rotation needs "+m.name, "it already has a different secret",
				"let it join with a pairing code, or leave it out: peer secret change --without "+m.id)
		case stepWait:
			waitsFor = r.errNotReady()
			waited := time.Since(since)
			downFromStart := r.tries == 0 && m.err != nil
			if waited > stepTimeout || (downFromStart && waited > initialTimeout) {
				return waitsFor
			}
		default:
			if err := r.applyStep(ctx, m, s.Kind); err != nil {
				return err
			}
			since = time.Now()
		}
		if r.pause(ctx) != nil {
			return r.errInterrupted(ctx, waitsFor)
		}
	}
}

func (r *rotation) pause(ctx context.Context) error {
	if !wait.Sleep(ctx, pollInterval) {
		return r.errInterrupted(ctx, nil)
	}
	return nil
}

func (r *rotation) errInterrupted(ctx context.Context, waitsFor error) error {
	p := problem.Problem{
		Code: "secret-interrupted",
		What: "the secret rotation did not finish",
		Why:  context.Cause(ctx).Error(),
		Do:   "change the secret again; all machines keep working together, and the old secret may still be accepted",
	}
	if e, ok := errors.AsType[*problem.Error](waitsFor); ok {
		p.Why += "; it waited for " + e.Why
	}
	return &problem.Error{Problem: p, Err: errors.Join(ErrSecretChange, context.Cause(ctx))}
}

func (r *rotation) next() plannedStep {
	all, own := make([]machineState, len(r.machines)), ""
	for i, m := range r.machines {
		all[i] = machineState{secretPair: m.secrets(), Ready: m.state.Ready, Excluded: r.isExcluded(m)}
		if m.self {
			own = m.state.Primary
		}
	}
	for i, m := range r.machines {
		all[i].Ready = all[i].Ready || r.aheadOfLeader(m)
	}
	return nextStep(all, own, r.secret.Fingerprint())
}

// aheadOfLeader reports whether m may lack a quorum until the next machine has taken round 2 or 3. That happens if the
// raft leader is on an excluded machine. That leader and m reject each other, and the others still follow the leader.
func (r *rotation) aheadOfLeader(m *machine) bool {
	secret := r.secret.Fingerprint()
	behind := func(o *machine) bool {
		return o.state.Primary != secret || (m.state.Secondary == "" && o.state.Secondary != "")
	}
	hasSwitched := m.state.Ticket != "" && m.state.Primary == secret
	excludesVoter := slices.ContainsFunc(r.machines, func(o *machine) bool { return o.voter && r.isExcluded(o) })
	otherIsBehind := slices.ContainsFunc(r.machines, func(o *machine) bool { return !r.isExcluded(o) && o.state.Ready && behind(o) })
	return hasSwitched && excludesVoter && otherIsBehind
}

func (m *machine) secrets() secretPair {
	return secretPair{Primary: m.state.Primary, Secondary: m.state.Secondary}
}

// applyStep carries out the step that is due on m. Within a round, the order of the machines does not matter.
func (r *rotation) applyStep(ctx context.Context, m *machine, k stepKind) error {
	if !r.opts.ByCode || k != stepTrust {
		return r.sendStep(ctx, m, k)
	}
	self := r.machines[slices.IndexFunc(r.machines, func(m *machine) bool { return m.self })]
	if self.state.Secondary != r.secret.Fingerprint() {
		return r.sendStep(ctx, self, k)
	}
	return r.awaitCode(ctx)
}

// sendStep ignores the response. The next inspectAll shows whether the machine has applied the step.
func (r *rotation) sendStep(ctx context.Context, m *machine, k stepKind) error {
	if now := (attempt{m.id, k, m.secrets()}); now != r.last {
		r.last, r.tries = now, 0
		r.reportProgress(r.describe(m, k))
	} else if m.state.Failed != "" || r.tries >= maxStepTries {
		return newError("secret-step", m.name+" has not changed its secret", cmp.Or(m.state.Failed, "the request does not reach it"),
			"see peer status and the log there, and change the secret again")
	}
	r.tries++
	// Check the lock after reading the machines' state. If the lock is still held, its next holder reads the state
	// after this call did. That read either sees this step, or invalidates the step's ticket.
	if ctx.Err() == nil && !r.held.Valid() {
		return newError("secret-interrupted", "the secret rotation did not finish", "this machine has lost the lock "+Lock,
			"change the secret again; all machines keep working together, and the old secret may still be accepted")
	}
	if ctx.Err() != nil {
		return r.errInterrupted(ctx, nil)
	}
	req := rpc.SecretRequest{Step: string(k), Ticket: m.state.Ticket}
	if k == stepTrust {
		req.Secret = r.secret.Text()
	}
	if !m.self {
		_, _ = r.send(ctx, m, req)
	} else if change, err := r.node.beginStep(req); err == nil {
		r.node.endStep(r.node.Change(ctx, change))
	}
	return nil
}

func (r *rotation) describe(m *machine, k stepKind) Step {
	s := Step{Round: 1, Machine: m.name, Text: m.name + " learns the new secret"}
	switch {
	case k == stepDrop:
		s.Round, s.Text = 3, m.name+" forgets the old secret"
	case k == stepUse && m.state.Secondary == r.secret.Fingerprint():
		s.Round, s.Text = 2, m.name+" begins to use the new secret"
	case k == stepUse:
		s.Text = m.name + " catches up with a change that was interrupted"
	}
	return s
}

func (r *rotation) reportProgress(s Step) {
	r.node.Log.Info("change the secret", "round", s.Round, "step", s.Text)
	r.opts.Progress(s)
}
