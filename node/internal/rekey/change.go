// Package rekey changes the cluster secret while the machines run. It is for machines that got the secret by pairing
// (see package pairer), rather than from their configuration. The change takes several steps. Package rotate decides
// which step is next, and this package carries out that step.
package rekey

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/internal/pki"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/node/internal/diagnosis"
	"github.com/quorate/quorate/node/internal/env"
	"github.com/quorate/quorate/node/internal/events"
	"github.com/quorate/quorate/node/internal/pairing"
	"github.com/quorate/quorate/node/internal/rotate"
	"github.com/quorate/quorate/recipes"
)

// ErrSecretChange is node.ErrSecretChange.
var ErrSecretChange = errors.New("node: secret not changed")

// Node is what a Changer needs of the core.
type Node interface {
	Facts() diagnosis.Facts
	Ready(context.Context) error
	Change(context.Context, env.Change) error
	ChangeLater(env.Change, func(error))
}

// Held is a lock that this node holds.
type Held interface {
	Valid() bool
	Release(context.Context) error
}

// A Changer is a node's part in changes of the secret: it directs one, or takes the steps that another
// node sends.
type Changer struct {
	*env.Env
	Node
	// TryLock takes the lock of that name in the cluster, or returns recipes.ErrLocked.
	TryLock func(ctx context.Context, name string) (Held, error)
	// Ask sends a request to the Serve of another node.
	Ask func(context.Context, netip.AddrPort, bootstrap.SecretRequest) (bootstrap.SecretAnswer, error)
	// Invite opens an invitation for a change by codes.
	Invite func(ctx context.Context, allow func(context.Context, pairing.Caller) bool) (*pairing.Invitation, error)

	steps steps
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

	secretPoll      = 20 * time.Millisecond
	secretFirstWait = 3 * time.Second  // how long to wait for a machine that is silent before the first step
	secretWait      = 45 * time.Second // how long to wait for a machine after that, and for a majority
	secretTries     = 5                // of one step
)

// Run gives all paired machines a new secret.
func (n *Changer) Run(ctx context.Context, opts Options) (Changed, error) {
	ctx, cancel := n.WhileAlive(ctx)
	defer cancel()
	switch {
	case n.Life.Err() != nil:
		return Changed{}, fmt.Errorf("%w: %w", ErrSecretChange, context.Cause(n.Life))
	case n.Starting():
		return Changed{}, env.StillStarting(ErrSecretChange)
	case len(n.Config().Join) == 0:
		return Changed{}, refused("node-alone", "this node is not in a cluster", "it is not paired, so no other machine knows its secret", "leave the secret as it is; to pair this machine: peer invite")
	case !n.Setup().Paired:
		return Changed{}, secretInFiles("this machine")
	}
	held, err := n.lockSecret(ctx)
	if err != nil {
		return Changed{}, err
	}
	defer func() {
		ctx, cancel := context.WithTimeout(n.Life, secretFirstWait)
		defer cancel()
		_ = held.Release(ctx) // after an error the release continues in the background
	}()
	c := &change{n: n, opts: opts, held: held, secret: pki.NewSecret()}
	defer func() { c.code.invitation.Withdraw() }()
	if err := c.run(ctx); err != nil {
		return Changed{}, err
	}
	done := Changed{Fingerprint: c.secret.Fingerprint(), Without: c.names(c.leftOut),
		Machines: c.names(func(m *machine) bool { return !c.leftOut(m) })}
	n.Events.Add(events.Event{Type: "secret_changed", Text: "the cluster's secret is now " + done.Fingerprint})
	return done, nil
}

// lockSecret prevents two concurrent changes: each would replace the secret that the other is about to use.
func (n *Changer) lockSecret(ctx context.Context) (Held, error) {
	ctx, cancel := context.WithTimeout(ctx, secretWait)
	defer cancel()
	held, err := n.TryLock(ctx, Lock)
	switch {
	case errors.Is(err, recipes.ErrLocked):
		return nil, refused("secret-busy", "the secret is being changed already", "another call holds the lock "+Lock,
			"wait until that change finishes; if its machine has died, try again in "+n.Config().TTL.String())
	case err != nil:
		return nil, fmt.Errorf("%w: %w", ErrSecretChange, err)
	}
	return held, nil
}

// A change is one call of Run.
type change struct {
	n       *Changer
	opts    Options
	held    Held
	secret  pki.Secret
	all     []*machine
	without []string // IDs
	code    invited

	last  attempt // the last step that was sent
	tries int     // how often it was sent; 0 before the first step
}

// An attempt identifies a step, so that a retry can be distinguished from a new step.
type attempt struct {
	id   string
	kind rotate.Kind
	from rotate.Secrets
}

// run carries out the change. It reads the state of all machines before each step, so it needs no answer to a
// step and keeps nothing on disk.
func (c *change) run(ctx context.Context) error {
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
			return refused("secret-waits", "the secret rotation needs "+m.name, "it already has a different secret", "let it join with a pairing code, or leave it out: peer secret change --without "+m.id)
		case rotate.Wait:
			waitsFor = c.missing()
			if waited := time.Since(since); waited > secretWait || (c.tries == 0 && m.err != nil && waited > secretFirstWait) {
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

func (c *change) pause(ctx context.Context) error {
	if !wait.Sleep(ctx, secretPoll) {
		return c.interrupted(ctx, nil)
	}
	return nil
}

func (c *change) interrupted(ctx context.Context, waitsFor error) error {
	p := problem.Problem{Code: "secret-interrupted", What: "the secret rotation did not finish", Why: context.Cause(ctx).Error(),
		Do: "change the secret again; all machines keep working together, and the old secret may still be accepted"}
	if e := (*problem.Error)(nil); errors.As(waitsFor, &e) {
		p.Why += "; it waited for " + e.Why
	}
	return &problem.Error{Problem: p, Err: errors.Join(ErrSecretChange, context.Cause(ctx))}
}

func (c *change) next() rotate.Step {
	all, own := make([]rotate.Machine, len(c.all)), ""
	for i, m := range c.all {
		all[i] = rotate.Machine{Secrets: m.secrets(), Ready: m.answer.Ready, Excluded: c.leftOut(m)}
		if m.self {
			own = m.answer.Shows
		}
	}
	for i, m := range c.all {
		all[i].Ready = all[i].Ready || c.aheadOfLeader(m)
	}
	return rotate.Next(all, own, c.secret.Fingerprint())
}

// aheadOfLeader reports whether m may lack a majority until the next machine has taken round 2 or 3. That
// happens if the raft leader is on a machine that is left out. That leader and m refuse each other, and the
// other machines still follow the leader.
func (c *change) aheadOfLeader(m *machine) bool {
	secret := c.secret.Fingerprint()
	behind := func(o *machine) bool {
		return o.answer.Shows != secret || (m.answer.Also == "" && o.answer.Also != "")
	}
	return m.answer.Ticket != "" && m.answer.Shows == secret &&
		slices.ContainsFunc(c.all, func(o *machine) bool { return o.voter && c.leftOut(o) }) &&
		slices.ContainsFunc(c.all, func(o *machine) bool { return !c.leftOut(o) && o.answer.Ready && behind(o) })
}

func (m *machine) secrets() rotate.Secrets {
	return rotate.Secrets{Primary: m.answer.Shows, Secondary: m.answer.Also}
}

// take carries out the step that is due on m. Within a round, the order of the machines does not matter.
func (c *change) take(ctx context.Context, m *machine, k rotate.Kind) error {
	if !c.opts.ByCode || k != rotate.Trust {
		return c.step(ctx, m, k)
	}
	self := c.all[slices.IndexFunc(c.all, func(m *machine) bool { return m.self })]
	if self.answer.Also != c.secret.Fingerprint() {
		return c.step(ctx, self, k)
	}
	return c.awaitCode(ctx)
}

// step sends one step. The next call of look shows whether the machine has carried it out.
func (c *change) step(ctx context.Context, m *machine, k rotate.Kind) error {
	if now := (attempt{m.id, k, m.secrets()}); now != c.last {
		c.last, c.tries = now, 0
		c.announce(c.describe(m, k))
	} else if m.answer.Failed != "" || c.tries >= secretTries {
		return refused("secret-step", m.name+" has not changed its secret", cmp.Or(m.answer.Failed, "the request does not reach it"),
			"see peer status and the log there, and change the secret again")
	}
	c.tries++
	// Check the lock after reading the machines' state. If the lock is still held, its next holder reads the state
	// after this call did. That read either sees this step, or invalidates the step's ticket.
	if ctx.Err() == nil && !c.held.Valid() {
		return refused("secret-interrupted", "the secret rotation did not finish", "this machine has lost the lock "+Lock,
			"change the secret again; all machines keep working together, and the old secret may still be accepted")
	}
	if ctx.Err() != nil {
		return c.interrupted(ctx, nil)
	}
	q := bootstrap.SecretRequest{Step: string(k), Ticket: m.answer.Ticket}
	if k == rotate.Trust {
		q.Secret = c.secret.Text()
	}
	if !m.self {
		_, _ = c.ask(ctx, m, q)
	} else if r, err := c.n.admit(q); err == nil {
		c.n.endStep(c.n.Change(ctx, r))
	}
	return nil
}

func (c *change) describe(m *machine, k rotate.Kind) Step {
	s := Step{Round: 1, Machine: m.name, Text: m.name + " learns the new secret"}
	switch {
	case k == rotate.Drop:
		s.Round, s.Text = 3, m.name+" forgets the old secret"
	case k == rotate.Use && m.answer.Also == c.secret.Fingerprint():
		s.Round, s.Text = 2, m.name+" begins to use the new secret"
	case k == rotate.Use:
		s.Text = m.name + " catches up with a change that was interrupted"
	}
	return s
}

func (c *change) announce(s Step) {
	c.n.Log.Info("change the secret", "round", s.Round, "step", s.Text)
	c.opts.Progress(s)
}
