package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/internal/pki"
	"github.com/quorate/quorate/node/internal/rotate"
	"github.com/quorate/quorate/recipes"
)

// ErrSecretChange: a change of the cluster's secret was refused, or did not finish.
// Why: a machine is off, has an old version or is not paired, or another change is running; the text says which.
// Do: what the text says, and change the secret again; the machines go on working together meanwhile.
var ErrSecretChange = errors.New("node: secret not changed")

// ChangeSecretOptions are the options of [Node.ChangeSecret]; the zero value is usable.
type ChangeSecretOptions struct {
	// Without has the names or IDs of machines that do not get the new secret, whether they are
	// running or not. Such a machine is cut off afterwards, and keeps its data. It can join again
	// with a pairing code. The other machines must have a majority of the votes.
	Without []string `json:"without,omitempty"`

	// ByCode hides the new secret from somebody who has the old one: use it after a leak. Each other machine
	// then gets the new secret through a pairing code. Progress receives the codes one at a time, and
	// [Node.Pairing] shows the current one. A person must pass each code to [Node.Accept] on one of the
	// waiting machines, within ten minutes. If false, the new secret travels over TLS that the old secret
	// authenticates.
	ByCode bool `json:"by_code,omitempty"`

	// Progress is called before each step, on the caller's goroutine. It may be nil.
	Progress func(SecretStep) `json:"-"`
}

// A SecretStep is what a change of the secret does next.
type SecretStep struct {
	Round   int    `json:"round"`   // 1 to 3
	Machine string `json:"machine"` // the name of the machine that takes the step; empty with Code
	Text    string `json:"text"`    // for people; it never contains Code

	// With ChangeSecretOptions.ByCode: the change waits until one of the machines in Waiting accepts Code or
	// Link, which are those of an [Invitation].
	Code    string   `json:"code,omitempty"`
	Link    string   `json:"link,omitempty"`
	Waiting []string `json:"waiting,omitempty"`
}

// SecretChanged is the result of [Node.ChangeSecret].
type SecretChanged struct {
	Fingerprint string   `json:"fingerprint"` // of the new secret, as in [MemberStatus]
	Machines    []string `json:"machines"`    // the names of the machines that have it
	Without     []string `json:"without"`     // the names of the machines that were left out
	Apps        []string `json:"apps"`        // this node's applications that need a new [Node.AppCertificate]
}

const (
	secretLock = "quorate.secret" // one change at a time in a cluster

	secretPoll      = 20 * time.Millisecond
	secretFirstWait = 3 * time.Second  // how long to wait for a machine that is silent before the first step
	secretWait      = 45 * time.Second // how long to wait for a machine after that, and for a majority
	secretTries     = 5                // of one step
)

// ChangeSecret gives all paired machines a new secret, and returns when no machine accepts the old
// secret any more. The change has three rounds. In each round the nodes restart in-process, one after
// the other. Calls wait for a moment then, and a write may fail as it does when a leader stops. Locks
// stay.
//
// ChangeSecret needs a majority and every machine. It refuses before the first step if a machine is off,
// unless Without names that machine. If the call fails or this machine dies halfway, all machines go on
// working together, and the old secret may still be accepted: call ChangeSecret again, on any machine.
//
// After the change, the existing certificates of applications are invalid, and processes with
// Config.Client lose their access. On machines that set Config.Secret, change the secret with
// Config.AlsoTrust instead.
//
// The errors wrap [ErrSecretChange], and also [ErrNoQuorum] or the cause of ctx where that is the reason.
func (n *Node) ChangeSecret(ctx context.Context, opts ...ChangeSecretOptions) (SecretChanged, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(n.life, func() { cancel(context.Cause(n.life)) })()
	switch {
	case n.life.Err() != nil:
		return SecretChanged{}, fmt.Errorf("%w: %w", ErrSecretChange, context.Cause(n.life))
	case n.phase.Load() == Starting:
		return SecretChanged{}, secretRefused("starting", "the node is still starting", "it reads its data", "wait for it: peer wait-ready")
	case len(n.config().Join) == 0:
		return SecretChanged{}, secretRefused("node-alone", "this node is alone", "it is not paired, so no other machine knows its secret", "leave the secret as it is; to pair this machine: peer invite")
	case !n.setup().paired:
		return SecretChanged{}, secretInFiles("this machine")
	}
	held, err := n.lockSecret(ctx)
	if err != nil {
		return SecretChanged{}, err
	}
	defer func() {
		ctx, cancel := context.WithTimeout(n.life, secretFirstWait)
		defer cancel()
		_ = held.Release(ctx) // after an error the release continues in the background
	}()
	c := &secretChange{n: n, opts: first(opts), held: held, fresh: pki.NewSecret()}
	defer func() { c.code.invitation.Withdraw() }()
	if err := c.run(ctx); err != nil {
		return SecretChanged{}, err
	}
	done := SecretChanged{Fingerprint: c.fresh.Fingerprint(), Without: c.names(c.leftOut), Apps: []string{},
		Machines: c.names(func(m *secretMachine) bool { return !c.leftOut(m) })}
	for _, a := range n.cfg.Apps {
		if a.public() && n.cfg.TLS.isZero() {
			done.Apps = append(done.Apps, a.Name)
		}
	}
	n.events.add(Event{Type: "secret_changed", Text: "the cluster's secret is now " + done.Fingerprint})
	return done, nil
}

// lockSecret prevents two concurrent changes: each would replace the secret that the other is about to use.
func (n *Node) lockSecret(ctx context.Context) (*recipes.Held, error) {
	ctx, cancel := context.WithTimeout(ctx, secretWait)
	defer cancel()
	held, err := n.Mutex(secretLock).TryLock(ctx)
	switch {
	case errors.Is(err, recipes.ErrLocked):
		return nil, secretRefused("secret-busy", "the secret is being changed already", "another call holds the lock "+secretLock,
			"wait until that change ends; if its machine has died, try again in "+n.cfg.TTL.String())
	case err != nil:
		return nil, fmt.Errorf("%w: %w", ErrSecretChange, err)
	}
	return held, nil
}

// A secretChange is one call of ChangeSecret.
type secretChange struct {
	n       *Node
	opts    ChangeSecretOptions
	held    *recipes.Held
	fresh   pki.Secret
	all     []*secretMachine
	without []string // IDs
	code    secretCode

	last  secretAttempt // the last step that was sent
	tries int           // how often it was sent; 0 before the first step
}

// A secretAttempt identifies a step, so that a retry can be distinguished from a new step.
type secretAttempt struct {
	id   string
	kind rotate.Kind
	from rotate.Secrets
}

// run carries out the change. It reads the state of all machines before each step, so it needs no answer to a
// step and keeps nothing on disk.
func (c *secretChange) run(ctx context.Context) error {
	for c.find(); len(c.all) == 0; c.find() {
		if err := c.pause(ctx); err != nil {
			return err
		}
	}
	if err := c.leaveOut(c.opts.Without); err != nil {
		return err
	}
	var waitsFor error // what the change waits for, as of the last complete call of look
	for since := time.Now(); ; {
		c.look(ctx)
		if ctx.Err() != nil {
			return c.interrupted(ctx, waitsFor)
		}
		if err := c.unfit(); err != nil {
			return err
		}
		s := c.next()
		waitsFor = nil
		switch m := c.all[s.Machine]; s.Kind {
		case rotate.Done:
			return nil
		case rotate.Stuck:
			return secretRefused("secret-waits", "the change of the secret needs "+m.name, "it already has a different secret", "let it join with a pairing code, or leave it out: peer secret change --without "+m.id)
		case rotate.Wait:
			waitsFor = c.missing()
			if waited := time.Since(since); waited > secretWait || c.tries == 0 && m.err != nil && waited > secretFirstWait {
				return waitsFor
			}
		default:
			if err := c.take(ctx, m, s.Kind); err != nil {
				return err
			}
			since = time.Now()
		}
		if c.pause(ctx) != nil {
			return c.interrupted(ctx, waitsFor)
		}
	}
}

func (c *secretChange) pause(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return c.interrupted(ctx, nil)
	case <-time.After(secretPoll):
		return nil
	}
}

func (c *secretChange) interrupted(ctx context.Context, waitsFor error) error {
	p := Problem{Code: "secret-interrupted", What: "the change of the secret did not finish", Why: context.Cause(ctx).Error(),
		Do: "change the secret again; all machines go on working together, and the old secret may still be accepted"}
	if e := (*Error)(nil); errors.As(waitsFor, &e) {
		p.Why += "; it waited for " + e.Why
	}
	return &Error{Problem: p, Err: errors.Join(ErrSecretChange, context.Cause(ctx))}
}

func (c *secretChange) next() rotate.Step {
	all, own := make([]rotate.Machine, len(c.all)), ""
	for i, m := range c.all {
		all[i] = rotate.Machine{Secrets: m.secrets(), Ready: m.answer.Ready, Without: c.leftOut(m)}
		if m.self {
			own = m.answer.Shows
		}
	}
	for i, m := range c.all {
		all[i].Ready = all[i].Ready || c.aheadOfLeader(m)
	}
	return rotate.Next(all, own, c.fresh.Fingerprint())
}

// aheadOfLeader reports whether m may lack a majority until the next machine has taken round 2. That happens
// if the raft leader is on a machine that is left out. That leader refuses m's new secret, and the other
// machines still follow the leader.
func (c *secretChange) aheadOfLeader(m *secretMachine) bool {
	fresh := c.fresh.Fingerprint()
	return m.answer.Ticket != "" && m.answer.Shows == fresh &&
		slices.ContainsFunc(c.all, func(o *secretMachine) bool { return o.voter && c.leftOut(o) }) &&
		slices.ContainsFunc(c.all, func(o *secretMachine) bool { return !c.leftOut(o) && o.answer.Ready && o.answer.Shows != fresh })
}

func (m *secretMachine) secrets() rotate.Secrets {
	return rotate.Secrets{Shows: m.answer.Shows, Also: m.answer.Also}
}

// take carries out the step that is due on m. Within a round, the order of the machines does not matter.
func (c *secretChange) take(ctx context.Context, m *secretMachine, k rotate.Kind) error {
	if !c.opts.ByCode || k != rotate.Trust {
		return c.step(ctx, m, k)
	}
	self := c.all[slices.IndexFunc(c.all, func(m *secretMachine) bool { return m.self })]
	if self.answer.Also != c.fresh.Fingerprint() {
		return c.step(ctx, self, k)
	}
	return c.awaitCode(ctx)
}

// step sends one step. The next call of look shows whether the machine has carried it out.
func (c *secretChange) step(ctx context.Context, m *secretMachine, k rotate.Kind) error {
	if now := (secretAttempt{m.id, k, m.secrets()}); now != c.last {
		c.last, c.tries = now, 0
		c.tell(c.describe(m, k))
	} else if m.answer.Failed != "" || c.tries >= secretTries {
		return secretRefused("secret-step", m.name+" has not changed its secret", cmp.Or(m.answer.Failed, "the request does not reach it"),
			"see peer status and the log there, and change the secret again")
	}
	c.tries++
	// Check the lock after reading the machines' state. If the lock is still held, its next holder reads the state
	// after this call did. That read either sees this step, or invalidates the step's ticket.
	if ctx.Err() == nil && !c.held.Valid() {
		return secretRefused("secret-interrupted", "the change of the secret did not finish", "this machine has lost the lock "+secretLock,
			"change the secret again; all machines go on working together, and the old secret may still be accepted")
	}
	if ctx.Err() != nil {
		return c.interrupted(ctx, nil)
	}
	q := bootstrap.SecretRequest{Step: string(k), Ticket: m.answer.Ticket}
	if k == rotate.Trust {
		q.Secret = c.fresh.Text()
	}
	if !m.self {
		_, _ = c.ask(ctx, m, q)
	} else if r, err := c.n.admitSecretStep(q); err == nil {
		c.n.secretSteps.end(c.n.renew(ctx, r))
	}
	return nil
}

func (c *secretChange) describe(m *secretMachine, k rotate.Kind) SecretStep {
	s := SecretStep{Round: 1, Machine: m.name, Text: m.name + " learns the new secret"}
	switch {
	case k == rotate.Drop:
		s.Round, s.Text = 3, m.name+" forgets the old secret"
	case k == rotate.Use && m.answer.Also == c.fresh.Fingerprint():
		s.Round, s.Text = 2, m.name+" begins to use the new secret"
	case k == rotate.Use:
		s.Text = m.name + " catches up with a change that was interrupted"
	}
	return s
}

func (c *secretChange) tell(s SecretStep) {
	c.n.log.Info("change the secret", "round", s.Round, "step", s.Text)
	if c.opts.Progress != nil {
		c.opts.Progress(s)
	}
}
