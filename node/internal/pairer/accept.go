package pairer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"sync"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/pki"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node/internal/datadir"
	"github.com/quorate/quorate/node/internal/env"
	"github.com/quorate/quorate/node/internal/events"
	"github.com/quorate/quorate/node/internal/pairing"
)

// Accept makes this node join the machine that made the code.
func (pr *Pairer) Accept(ctx context.Context, code string, giveUpData bool) error {
	_, ports := pr.pairedPorts()
	c, link, err := pairing.Parse(code, uint16(ports.RPC))
	if err != nil {
		return problem.Refuse(ErrPairing, "code-mistyped", "the code is mistyped", strings.TrimPrefix(err.Error(), pairing.ErrMistyped.Error()+": "),
			"compare it with what the other machine shows, and type it again")
	}
	unlock, err := pr.beginPairing(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	ctx, cancel := pr.WithLifetime(ctx)
	defer cancel()
	own := pr.invitation.Load()
	if own != nil && own.Code == c {
		return problem.Refuse(ErrPairing, "code-own", "this is the code of this machine", "a machine cannot join itself", "type it on the other machine")
	}
	setup, req := pr.Setup(), pairing.Request{Name: pr.Config().Name}
	moveErr := pr.checkCanMove(ctx, giveUpData)
	if moveErr != nil && !setup.Paired {
		return moveErr
	} else if moveErr != nil {
		req.Only = setup.File.Cluster
	}
	if err := pr.checkAddress(); err != nil {
		return err
	}
	own.Withdraw() // otherwise two machines could accept each other's code, and both give up their data
	g, at, err := pr.fetchGrant(ctx, c, link, req)
	switch {
	case pr.Ctx.Err() != nil:
		return context.Cause(pr.Ctx)
	case errors.Is(err, pairing.ErrOtherCluster) && moveErr != nil:
		return moveErr
	case err != nil:
		return wrapAcceptError(ctx, err, link)
	}
	ctx = context.WithoutCancel(ctx) // the code is used up
	if err := checkRoute(ctx, g, at); err != nil {
		return err
	}
	return pr.UseGrant(ctx, g, at, giveUpData)
}

// checkCanMove returns why this node may not go to another cluster.
func (pr *Pairer) checkCanMove(ctx context.Context, giveUpData bool) error {
	s := pr.membership()
	if len(s.others) > 0 {
		return errHasOtherMembers(s.others)
	}
	if !giveUpData && s.member && pr.hasKeys(ctx) {
		return problem.Refuse(ErrPairing, "pair-data", "this machine has data of its own",
			"the other machine's data would replace this data, which would be retained under another name",
			"to use the other machine's data, accept with --give-up-data; to use this machine's data, invite here and accept there")
	}
	return cmp.Or(pr.checkVolumes(), pr.checkSpace())
}

func errHasOtherMembers(others []string) error {
	return problem.Refuse(ErrPairing, "pair-beside", "this machine is in a cluster with "+strings.Join(others, ", "),
		"those machines depend on this machine's data or vote",
		"remove it from that cluster first: peer leave; if they are permanently lost: peer member remove NAME, or peer take-over if this machine has no quorum")
}

// hasKeys reports whether the store has a key that would outlast the process. It also returns true if
// the store cannot be read.
func (pr *Pairer) hasKeys(ctx context.Context) bool {
	m := pr.Member()
	if m == nil {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, env.StopTimeout)
	defer cancel()
	r, err := m.Client().Get(ctx, "\x00", clientv3.WithFromKey(), clientv3.WithKeysOnly(), clientv3.WithLimit(1000))
	if err != nil || r.More {
		return true
	}
	for _, kv := range r.Kvs {
		if strings.HasPrefix(string(kv.Key), env.MembersKeys) {
			continue
		}
		// Read the key again: a keys-only read may not return the lease.
		if one, err := m.Client().Get(ctx, string(kv.Key)); err != nil || (len(one.Kvs) > 0 && one.Kvs[0].Lease == 0) {
			return true
		}
	}
	return false
}

// fetchGrant finds the inviter, proves that this node knows the code, and returns the grant with the
// inviter's RPC address.
func (pr *Pairer) fetchGrant(ctx context.Context, c pairing.Code, link netip.AddrPort, req pairing.Request) (pairing.Grant, netip.AddrPort, error) {
	f := pairing.NewFinder(c)
	var udp *net.UDPConn // the gossip port, which a firewall leaves open
	if cluster := pr.Cluster(); cluster != nil {
		udp = cluster.Sockets.UDP
		pr.finder.Store(f)
		defer pr.finder.Store(nil)
	} else {
		s, release, err := pr.openPorts()
		if err != nil {
			return pairing.Grant{}, link, err
		}
		var reading sync.WaitGroup
		defer reading.Wait()
		defer release()
		udp = s.UDP
		reading.Go(func() { f.Listen(udp) })
	}
	if link.IsValid() {
		g, err := pairing.RequestGrant(ctx, link, c, req)
		return g, link, err
	}
	return f.Find(ctx, udp, pr.neighbours(), req)
}

// neighbours returns the addresses at which Accept looks for an inviter.
func (pr *Pairer) neighbours() []netip.AddrPort {
	switch _, ports := pr.pairedPorts(); {
	case pr.Hook.InviterAddrs != nil:
		return pr.Hook.InviterAddrs()
	case pr.Hook.PairedListen != "":
		return nil
	default:
		return pairing.Neighbours(uint16(ports.Gossip))
	}
}

// wrapAcceptError turns a failure to get the inviter's grant into an error for the user.
func wrapAcceptError(ctx context.Context, err error, link netip.AddrPort) error {
	const again = "make a new code on the other machine: peer invite"
	switch {
	case errors.Is(err, ErrPairing):
		return err
	case ctx.Err() != nil:
		return fmt.Errorf("accept the code: %w", context.Cause(ctx))
	case errors.Is(err, pairing.ErrNoInviter) && link.IsValid():
		return problem.Refuse(ErrPairing, "code-unanswered", "no machine at "+link.String()+" has an open invitation",
			err.Error(), "check that the other machine is on, and that this one reaches its ports 4780 to 4782")
	case errors.Is(err, pairing.ErrNoInviter):
		return problem.Refuse(ErrPairing, "code-unanswered", "no machine on this network invites with that code",
			"the other machine has made a newer code, was restarted or is on another network, or the network blocks broadcasts",
			"check that the other machine still shows this code; if it does, use its link instead, which has its address")
	case errors.Is(err, pairing.ErrWrongCode):
		return problem.Refuse(ErrPairing, "code-wrong", "the code is wrong",
			"the machine that answers has a different code; five wrong codes cancel its invitation",
			"compare it with what the other machine shows, and type it again")
	case errors.Is(err, pairing.ErrInvitationClosed):
		return problem.Refuse(ErrPairing, "code-over", "the invitation is no longer valid",
			"a code works only once, and expires after ten minutes or five wrong guesses", again)
	case errors.Is(err, pairing.ErrDenied):
		return problem.Refuse(ErrPairing, "code-denied", "this machine was not admitted", "the request was denied on the other machine", again)
	case errors.Is(err, pairing.ErrVersion):
		return problem.Refuse(ErrPairing, "pair-version",
			"the other machine uses a pairing protocol that this one does not know", "it has a newer version", "update this machine")
	}
	return problem.Refuse(ErrPairing, "pair-broken", "the other machine did not finish the pairing", err.Error(), again)
}

// UseGrant writes paired.json, and restarts the node in-process.
func (pr *Pairer) UseGrant(ctx context.Context, g pairing.Grant, at netip.AddrPort, giveUpData bool) error {
	_, ports := pr.pairedPorts()
	addrs := []netip.AddrPort{netip.AddrPortFrom(at.Addr(), uint16(ports.Gossip))} // the inviter may not know its own address yet
	for _, text := range g.Join {
		if a, err := netip.ParseAddrPort(text); err == nil {
			addrs = append(addrs, a)
		}
	}
	p := pr.Setup().File
	same := p.Cluster == g.Cluster                            // cluster names are random, and do not change in a take-over
	roundOne := same && p.Secret == g.Secret && g.Trust != "" // of a change of the secret by codes
	p.Cluster = g.Cluster
	p.Secret = g.Secret
	p.Trust = g.Trust
	p.Join = joinAddrs(addrs)
	p.With = g.Name
	if err := p.Check(); err != nil {
		return wrapAcceptError(ctx, fmt.Errorf("the data that it has sent cannot be used: %w", err), at)
	}
	if err := pr.checkSecretNotRetired(g); err != nil {
		return err
	}
	r := env.Change{Why: "it has accepted the code of " + g.Name, Apply: func(context.Context) error {
		pr.Identity.ImportNotices(g.Retired, same)
		return p.Write(pr.Dir)
	}}
	if roundOne {
		r.Scope = env.OnlySecrets
	}
	if !same {
		r.EndHolds = true
		r.Check = func() error { // the inviter's Allow may have taken minutes
			p.ResetPending, p.WasStandalone = true, pr.membership().standalone
			return pr.checkCanMove(ctx, giveUpData)
		}
		r.Undo = func() error { return pr.scheduleUnpair(datadir.UnpairRetain) }
	}
	if err := pr.Change(ctx, r); err != nil {
		return err
	}
	pr.Events.Add(events.Event{Type: "paired", Name: g.Name, Text: "this node is paired with " + g.Name})
	if c := pr.Cluster(); c != nil && c.Member.State().Left {
		return pr.join(ctx)
	}
	return nil
}

// checkSecretNotRetired rejects a grant with a secret that this machine's cluster has retired. It would readmit the
// machines that the rotation locked out.
func (pr *Pairer) checkSecretNotRetired(g pairing.Grant) error {
	secret, err := pki.ParseSecret(g.Secret)
	if err != nil {
		return err
	}
	keys, err := pki.Derive(secret, g.Cluster)
	if err != nil {
		return err
	}
	if _, retired := keys.RetiredBy(pr.Identity.Notices()); retired {
		return problem.Refuse(ErrPairing, "code-outdated", g.Name+" has an old secret, and this machine keeps its own",
			"this machine has retired that secret, perhaps to lock a machine out",
			"pair them the other way round: peer invite here, then peer accept CODE on "+g.Name)
	}
	return nil
}
