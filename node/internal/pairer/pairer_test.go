//go:build full

package pairer

import (
	"context"
	"errors"
	"net/netip"
	"testing"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/pki"
	"github.com/quorate/quorate/node/internal/datadir"
	"github.com/quorate/quorate/node/internal/diagnosis"
	"github.com/quorate/quorate/node/internal/env"
	"github.com/quorate/quorate/node/internal/env/envtest"
	"github.com/quorate/quorate/node/internal/pairing"
)

// A fakeNode has no member. It runs and records each Change.
type fakeNode struct {
	status  diagnosis.Status
	changes []env.Change
	noFiles error
}

func (f *fakeNode) Status() diagnosis.Status            { return f.status }
func (f *fakeNode) Member() *embed.Member               { return nil }
func (f *fakeNode) CheckFilesMounted() error            { return f.noFiles }
func (f *fakeNode) ChangeAsync(env.Change, func(error)) {}

func (f *fakeNode) Change(ctx context.Context, c env.Change) error {
	if c.Check != nil {
		if err := c.Check(); err != nil {
			return err
		}
	}
	f.changes = append(f.changes, c)
	return c.Apply(ctx)
}

// paired returns a paired machine, and the other members that it sees.
func paired(t *testing.T, role string, quorum bool, others ...string) (*Pairer, *fakeNode) {
	e, owner := envtest.New(t, env.Config{Name: "a", Join: []string{"*"}})
	p := datadir.Paired{Cluster: "boxes", Secret: pki.NewSecret().Text()}
	if err := p.Write(e.Dir); err != nil {
		t.Fatal(err)
	}
	owner.Publish(func(s *env.Setup) { s.Paired, s.File = true, p })
	envtest.Join(owner, bootstrap.DriverStatus{State: rules.State{Member: role != ""}})
	f := &fakeNode{status: diagnosis.Status{Quorum: quorum, Members: []diagnosis.Member{{Self: true, Role: role}}}}
	for _, name := range others {
		f.status.Members = append(f.status.Members, diagnosis.Member{Name: name, Role: "voter"})
	}
	return New(e, f, nil), f
}

// The machine's files could not be retained with its data, and would later be taken for the other cluster's.
func TestMoveNeedsVolumeOfFiles(t *testing.T) {
	pr, f := paired(t, "", false)
	f.noFiles = datadir.Refuse("the files cannot be used yet", "they are not mounted", "mount them", nil)
	for _, err := range []error{pr.checkCanMove(t.Context(), true), pr.Unpair(t.Context())} {
		if !errors.Is(err, f.noFiles) || !errors.Is(err, ErrPairing) {
			t.Errorf("got %v", err)
		}
	}
}

// A machine never takes a vote or the last replica out of its cluster.
func TestUnpair(t *testing.T) {
	for name, tt := range map[string]struct {
		role    string
		quorum  bool
		others  []string
		refused string
	}{
		"a voter beside another":     {"voter", false, []string{"b"}, "pair-beside"},
		"a copy beside its voter":    {"learner", true, []string{"b"}, "pair-beside"},
		"a copy whose voter is lost": {"learner", false, []string{"b"}, ""},
		"the last member":            {"voter", true, nil, "pair-last"},
		"one that has left":          {"", false, nil, ""},
	} {
		n, f := paired(t, tt.role, tt.quorum, tt.others...)
		err := n.Unpair(t.Context())
		p, _ := n.Dir.ReadPaired()
		if ordered := p.Unpair == datadir.UnpairRetain && f.changes[0].EndHolds; envtest.Code(err) != tt.refused || ordered != (err == nil) {
			t.Errorf("%s: %v, and the order is %q; want %q", name, err, p.Unpair, tt.refused)
		}
	}
}

// A grant from the same cluster changes only the secret. One from another cluster replaces the data, and releases all
// holds.
func TestUseGrant(t *testing.T) {
	at, secret := netip.MustParseAddrPort("10.0.0.2:4781"), pki.NewSecret().Text()
	for name, tt := range map[string]struct {
		grant   pairing.Grant
		role    string
		others  []string
		refused string
		reset   bool
	}{
		"a new secret":             {grant: pairing.Grant{Cluster: "boxes", Secret: secret}, role: "voter", others: []string{"b"}},
		"another cluster":          {grant: pairing.Grant{Cluster: "other", Secret: secret}, reset: true},
		"others depend on it":      {grant: pairing.Grant{Cluster: "other", Secret: secret}, role: "voter", others: []string{"b"}, refused: "pair-beside"},
		"it has data":              {grant: pairing.Grant{Cluster: "other", Secret: secret}, role: "voter", refused: "pair-data"},
		"the secret is a password": {grant: pairing.Grant{Cluster: "other", Secret: "password"}, refused: "pair-broken"},
	} {
		n, f := paired(t, tt.role, true, tt.others...)
		err := n.UseGrant(t.Context(), tt.grant, at, false)
		p, _ := n.Dir.ReadPaired()
		if envtest.Code(err) != tt.refused || (p.Secret == secret) != (err == nil) ||
			p.ResetPending != tt.reset || (err == nil && f.changes[0].EndHolds != tt.reset) {
			t.Errorf("%s: %v, and the data is replaced: %t; want %q", name, err, p.ResetPending, tt.refused)
		}
	}
}

func TestConfiguredNodeIsNotPaired(t *testing.T) {
	e, _ := envtest.New(t, env.Config{Join: []string{"10.0.0.1"}})
	if _, err := New(e, &fakeNode{}, nil).Invite(t.Context(), nil); envtest.Code(err) != "pair-config" || !errors.Is(err, ErrPairing) {
		t.Errorf("got %v", err)
	}
}
