//go:build full

package rekey

import (
	"context"
	"net/netip"
	"testing"
	"testing/synctest"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/bootstrap/rpc"
	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/internal/pki"
	"github.com/quorate/quorate/node/internal/datadir"
	"github.com/quorate/quorate/node/internal/diagnosis"
	"github.com/quorate/quorate/node/internal/env"
	"github.com/quorate/quorate/node/internal/env/envtest"
	"github.com/quorate/quorate/node/internal/identity"
)

// A fakeNode is a paired machine without a member. A Change takes effect at once.
type fakeNode struct {
	*Changer
	t       *testing.T
	owner   env.Owner
	cluster *fakeCluster
	off     bool
}

type fakeCluster struct {
	nodes  []*fakeNode
	locked bool
}

func (s *fakeCluster) Valid() bool                   { return s.locked }
func (s *fakeCluster) Release(context.Context) error { return nil }

func address(i int) netip.AddrPort { return netip.AddrPortFrom(netip.IPv4Unspecified(), uint16(1+i)) }

// newFakeCluster pairs machines of these names, which all vote.
func newFakeCluster(t *testing.T, names ...string) *fakeCluster {
	s, p := &fakeCluster{locked: true}, datadir.Paired{Cluster: "boxes", Secret: pki.NewSecret().Text()}
	for _, name := range names {
		e, owner := envtest.New(t, env.Config{Name: name, Join: []string{"*"}})
		e.Identity = identity.Identity{Dir: e.Dir.TLS(), RetiredFile: e.Dir.Retired(), Log: e.Log}
		b := &fakeNode{t: t, owner: owner, cluster: s}
		b.Changer = &Changer{Env: e, Node: b, TryLock: func(context.Context, string) (Held, error) { return s, nil },
			Send: func(ctx context.Context, at netip.AddrPort, req rpc.SecretRequest) (rpc.SecretResponse, error) {
				if to := s.nodes[at.Port()-1]; !to.off {
					return to.Serve(ctx, req), nil
				}
				return rpc.SecretResponse{}, rpc.ErrUnreachable
			}}
		b.write(p)
		s.nodes = append(s.nodes, b)
	}
	return s
}

func (n *fakeNode) write(p datadir.Paired) {
	if err := n.Change(n.t.Context(),
		env.Change{Check: func() error { return nil }, Apply: func(context.Context) error { return p.Write(n.Dir) }}); err != nil {
		n.t.Fatal(err)
	}
}

func (n *fakeNode) Ready(context.Context) error { return nil }

func (n *fakeNode) ChangeAsync(c env.Change, done func(error)) { done(n.Change(n.Ctx, c)) }

func (n *fakeNode) Change(ctx context.Context, c env.Change) error {
	if err := c.Check(); err != nil {
		return err
	}
	if err := c.Apply(ctx); err != nil {
		return err
	}
	cfg, p, err := env.WithPairing(env.Config{DataDir: n.Dir.Path})
	if err != nil {
		return err
	}
	n.owner.Publish(func(s *env.Setup) { s.Paired, s.File = true, *p })
	return n.Identity.Load(identity.Cluster{Name: cfg.Cluster, Secret: cfg.Secret, AlsoTrust: cfg.AlsoTrust})
}

func (n *fakeNode) Facts() diagnosis.Facts {
	f := diagnosis.Facts{ID: n.ID(), Name: n.ID(), Driver: &bootstrap.DriverStatus{}}
	for i, o := range n.cluster.nodes {
		f.Driver.List = append(f.Driver.List, rules.ListEntry{ID: rules.RaftID(1 + i), Node: o.ID()})
		if o != n {
			f.Driver.Nodes = append(f.Driver.Nodes, bootstrap.NodeStatus{ID: o.ID(), Name: o.ID(), RPCAddr: address(i)})
		}
	}
	return f
}

// with returns the machines that have only that secret.
func (s *fakeCluster) with(fingerprint string) (names string) {
	for _, b := range s.nodes {
		if p := b.Setup().File; fingerprintOf(p.Secret) == fingerprint && p.Trust == "" {
			names += b.ID()
		}
	}
	return names
}

func TestRun(t *testing.T) {
	for name, tt := range map[string]struct {
		off, lockLost bool
		without       []string
		refused       string
		changed       string
	}{
		"all run":              {changed: "abc"},
		"one is off":           {off: true, refused: "secret-waits"},
		"one is left out":      {without: []string{" c "}, changed: "ab"},
		"a name is mistyped":   {without: []string{"d"}, refused: "secret-without"},
		"the caller is out":    {without: []string{"a"}, refused: "secret-without"},
		"most voters are out":  {without: []string{"b", "c"}, refused: "secret-without"},
		"another has the lock": {lockLost: true, refused: "secret-interrupted"},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newFakeCluster(t, "a", "b", "c")
			s.nodes[2].off, s.locked = tt.off, !tt.lockLost
			old := fingerprintOf(s.nodes[0].Setup().File.Secret)
			done, err := s.nodes[0].Run(t.Context(), Options{Without: tt.without, Progress: func(Step) {}})
			if envtest.Code(err) != tt.refused || s.with(done.Fingerprint) != tt.changed || tt.changed+s.with(old) != "abc" {
				t.Errorf("%s: %v; %q have the new secret, and %q the old one", name, err, s.with(done.Fingerprint), s.with(old))
			}
		})
	}
}

// A step applies only with the ticket of the last inspection, once, and only to the secrets that it reported.
func TestSecretStepNeedsTicket(t *testing.T) {
	b, ctx := newFakeCluster(t, "b").nodes[0], t.Context()
	p := b.Setup().File
	try := func(req rpc.SecretRequest) error {
		r, err := b.beginStep(req)
		if err == nil {
			err = r.Check()
			b.endStep(err)
		}
		return err
	}
	late := rpc.SecretRequest{Step: "trust", Secret: pki.NewSecret().Text(), Ticket: b.Inspect(ctx).Ticket}
	good := late
	good.Ticket = b.Inspect(ctx).Ticket
	if errs := []error{try(late), try(good), try(good), try(rpc.SecretRequest{Step: "drop"})}; errs[0] == nil ||
		errs[1] != nil || errs[2] == nil || errs[3] == nil {
		t.Errorf("an old ticket, the last one, the same again, and none: %v", errs)
	}
	for _, req := range []rpc.SecretRequest{{Step: "trust", Secret: "password"}, {Step: "trust"}, {Step: "use"}, {Step: "done"}} {
		req.Ticket = b.Inspect(ctx).Ticket
		if try(req) == nil {
			t.Errorf("%+v is taken", req)
		}
	}
	good.Ticket = b.Inspect(ctx).Ticket
	p.Trust = pki.NewSecret().Text()
	b.write(p)
	if try(good) == nil {
		t.Error("a step is taken on other secrets than the caller has seen")
	}
}

// A machine with a secret file cannot write it, so it is refused before round 1.
func TestCheckMachine(t *testing.T) {
	for want, m := range map[string]struct {
		answer rpc.SecretResponse
		err    error
	}{
		"secret-in-files": {answer: rpc.SecretResponse{Ready: true}},
		"":                {err: rpc.ErrUnreachable},
	} {
		if err := checkMachine("c", m.answer, m.err); envtest.Code(err) != want {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
