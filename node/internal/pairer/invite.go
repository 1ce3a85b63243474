package pairer

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/internal/pki"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node/internal/datadir"
	"github.com/quorate/quorate/node/internal/diagnosis"
	"github.com/quorate/quorate/node/internal/env"
	"github.com/quorate/quorate/node/internal/events"
	"github.com/quorate/quorate/node/internal/pairing"
)

// Invite opens an invitation, and withdraws the previous one. allow may be nil.
func (pr *Pairer) Invite(ctx context.Context, allow func(context.Context, pairing.Caller) bool) (*pairing.Invitation, error) {
	unlock, err := pr.beginPairing(ctx)
	if err != nil {
		return nil, err
	}
	defer unlock()
	if err := pr.checkCanInvite(); err != nil {
		return nil, err
	}
	if !pr.Setup().Paired {
		if err := pr.becomePaired(ctx); err != nil {
			return nil, err
		}
	}
	i, err := pairing.Invite(pairing.Config{Grant: pr.Grant, Notify: pr.recordAttempt, Allow: allow})
	if err != nil {
		return nil, fmt.Errorf("invite: %w", err)
	}
	pr.invitation.Swap(i).Withdraw()
	pr.Events.Add(events.Event{Type: "invited", Text: "one machine may join with a code, for ten minutes"})
	return i, nil
}

// becomePaired makes a single node a cluster of one. The secret is new, because machines that were
// made from one image may all have the same single-node secret.
func (pr *Pairer) becomePaired(ctx context.Context) error {
	p := datadir.Paired{Cluster: "paired-" + strings.ToLower(rand.Text()[:12]), Secret: pki.NewSecret().Text()}
	return pr.Change(ctx, env.Change{
		Why: "it invites another machine",
		Check: func() error {
			_, release, err := pr.openPorts()
			if err == nil {
				release()
			}
			return err
		},
		Apply: func(context.Context) error { return p.Write(pr.Dir) },
		Undo: func() error {
			p.Unpair = datadir.UnpairRestore
			return p.Write(pr.Dir)
		},
	})
}

// Grant returns what another machine needs to join. While the secret changes, that is both secrets.
func (pr *Pairer) Grant() (pairing.Grant, error) {
	s := pr.Setup()
	if !s.Paired || s.Cluster == nil {
		return pairing.Grant{}, errors.New("this node is not paired")
	}
	at := []netip.AddrPort{s.Cluster.Own.Gossip}
	for _, x := range s.Cluster.Driver.Status().Nodes {
		if !x.Foreign && (x.Gossip || x.Responds) {
			at = append(at, x.Founder.Gossip)
		}
	}
	return pairing.Grant{
		Name:    pr.Config().Name,
		Cluster: s.File.Cluster,
		Secret:  s.File.Secret,
		Trust:   s.File.Trust,
		Join:    joinAddrs(at),
		Retired: string(pr.Identity.Notices().PEM()),
	}, nil
}

// maxJoinAddrs is the maximum number of addresses in paired.json. The node learns the remaining ones by
// gossip.
const maxJoinAddrs = 8

// joinAddrs returns the addresses that other machines can use, each once.
func joinAddrs(at []netip.AddrPort) (join []string) {
	for _, a := range at {
		if rules.Reachable(a) && !slices.Contains(join, a.String()) && len(join) < maxJoinAddrs {
			join = append(join, a.String())
		}
	}
	return join
}

// recordAttempt logs who has tried a code, and with what result.
func (pr *Pairer) recordAttempt(who pairing.Caller, state string) {
	name := fmt.Sprintf("%q at %s", who.Name, who.Addr)
	e := events.Event{Type: "invitation_refused", Name: who.Name, Text: name + " has tried a wrong code"}
	switch state {
	case pairing.Used:
		e.Type, e.Text = "invitation_used", name+" has used the code, and has the cluster's secret"
		pr.Log.Info(e.Text)
		pr.Events.Add(e)
		pr.maybeReadvertise(who)
		return
	case pairing.Denied:
		e.Text = name + " had the code, and was denied"
	case pairing.Void:
		e.Text += "; after five wrong codes the invitation is void"
	}
	pr.Log.Warn(e.Text)
	pr.Events.Add(e)
}

// maybeReadvertise corrects the advertised address of a machine with several networks. While the node
// was alone, it could only guess which address to advertise. If the first applicant reached it at
// another address, the node restarts in-process with that address.
func (pr *Pairer) maybeReadvertise(who pairing.Caller) {
	s := pr.Setup()
	other := netip.AddrPortFrom(who.Addr, s.Cluster.Own.Gossip.Port())
	if who.Local == s.Cluster.Own.Gossip.Addr() || !rules.Reachable(other) || len(s.Cluster.Member.State().Peers) > 0 || !pr.membership().standalone {
		return
	}
	pr.ChangeAsync(env.Change{Why: "the other machine reaches it at " + who.Local.String(), Apply: func(context.Context) error {
		p, err := pr.Dir.ReadPaired()
		if p == nil {
			return err
		}
		p.Join = []string{other.String()} // the node advertises the local address from which it reaches the applicant
		return p.Write(pr.Dir)
	}}, nil)
}

// checkCanInvite fails on a machine that a secret rotation has locked out. Its code would hand out the retired secret.
func (pr *Pairer) checkCanInvite() error {
	c := pr.Cluster()
	if c == nil {
		return nil
	}
	if newer, _ := diagnosis.SecretMismatches(c.Driver.Status().Nodes); newer != nil {
		return problem.Refuse(ErrPairing, "pair-outdated", "this machine cannot invite others", "its secret was replaced on "+strings.Join(newer, ", "),
			"give it the new secret: peer invite on "+newer[0]+", then peer accept CODE here")
	}
	return nil
}
