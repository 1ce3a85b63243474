package node

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node/internal/pairing"
)

func init() { pairing.Cost = 16 }

// newTestNodes returns nodes that find each other without a broadcast.
func newTestNodes(t *testing.T, names ...string) (all []*testNode) {
	var addrs []netip.AddrPort
	for _, name := range names {
		b := newTestNode(t, name)
		b.hook.InviterAddrs = func() []netip.AddrPort { return addrs }
		all, addrs = append(all, b), append(addrs, netip.MustParseAddrPort(b.gossipAddr()))
	}
	return all
}

func (tn *testNode) invite(t *testing.T, opts ...InviteOptions) Invitation {
	t.Helper()
	i, err := tn.Invite(longContext(t), opts...)
	if err != nil {
		t.Fatal(err)
	}
	return i
}

func (tn *testNode) accept(t *testing.T, code string) {
	t.Helper()
	if err := tn.Accept(longContext(t), code, AcceptOptions{GiveUpData: true}); err != nil {
		t.Fatal(err)
	}
}

func (tn *testNode) awaitRoles(t *testing.T, voters, learners int) {
	t.Helper()
	tn.await(t, "its members", func() bool {
		roles := map[string]int{}
		for _, m := range tn.Status().Members {
			roles[m.Role]++
		}
		return roles["voter"] == voters && roles["learner"] == learners
	})
}

func wantRefusal(t *testing.T, err error, code string) {
	t.Helper()
	if e, ok := errors.AsType[*Error](err); !errors.Is(err, ErrPairing) || !ok || e.Code != code {
		t.Fatalf("got %v, want %s", err, code)
	}
}

// sameTag returns a well-formed but wrong code with the same prefix as the link's.
func sameTag(link string) string {
	for {
		if c := pairing.NewCode(); string(c[:2]) == link[:2] {
			return string(c)
		}
	}
}

func TestPairThree(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	ctx := longContext(t)
	all := newTestNodes(t, "a", "b", "c")
	a, b, c := all[0], all[1], all[2]
	a.put(t, "k", "of a")
	b.put(t, "k", "of b")
	held, err := a.Mutex("m").Lock(ctx)
	if err != nil {
		t.Fatal(err)
	}
	i := a.invite(t)
	give := AcceptOptions{GiveUpData: true}
	wantRefusal(t, a.Accept(ctx, i.Code, give), "code-own")
	wantRefusal(t, b.Accept(ctx, i.Code[:13], give), "code-mistyped")
	wantRefusal(t, b.Accept(ctx, i.Code), "pair-data")
	wantRefusal(t, b.Accept(ctx, sameTag(i.Link), give), "code-wrong")
	a.await(t, "the wrong code", func() bool { return len(a.Pairing().Invitation.Wrong) > 0 })
	if now := a.Pairing().Invitation; len(now.Wrong) != 1 || now.Wrong[0].Name != "b" || now.Code != i.Code {
		t.Fatalf("the invitation is %+v", now)
	}
	if err := (Remote{Socket: b.Socket()}).Accept(ctx, " "+strings.ToLower(i.Code)+"\n", give); err != nil {
		t.Fatal(err)
	}
	if got := b.get(t, "k"); got != "of a" || held.Err() != nil {
		t.Fatalf("b reads %q; the lock of a: %v", got, held.Err())
	}
	if b.core.Config().Timing.Election != time.Second {
		t.Errorf("b has the timing of a single node")
	}
	if p := b.Pairing(); !p.Paired || p.With != "a" || !exists(filepath.Join(b.DataDir(), p.Kept, "etcd")) {
		t.Errorf("b reports %+v", p)
	}
	if now := a.Pairing().Invitation; now.State != "used" || now.By.Name != "b" || now.Code+now.Link != "" {
		t.Errorf("the used invitation is %+v", now)
	}
	if fi, err := os.Stat(b.core.Dir.Paired()); err != nil || fi.Mode().Perm() != 0o600 {
		t.Errorf("paired.json: %v, %v", fi, err)
	}
	wantRefusal(t, c.Accept(ctx, i.Code), "code-over")
	for _, x := range all[:2] {
		x.awaitRoles(t, 1, 1)
		wantRefusal(t, x.Unpair(ctx), "pair-beside")
	}

	// A node with peers cannot join another cluster, and the attempt does not consume the code.
	i = c.invite(t)
	wantRefusal(t, b.Accept(ctx, i.Code, give), "pair-beside")
	if now := c.Pairing().Invitation; now.State != "open" || len(now.Wrong) > 0 {
		t.Errorf("the invitation of c is %+v", now)
	}

	// The learner invites. A lock does not count as data.
	if _, err := c.Mutex("other").Lock(ctx); err != nil {
		t.Fatal(err)
	}
	if i, err = (Remote{Socket: b.Socket()}).Invite(ctx); err != nil {
		t.Fatal(err)
	}
	if err := c.Accept(ctx, i.Link); err != nil {
		t.Fatal(err)
	}
	for _, x := range all {
		x.awaitRoles(t, 3, 0)
		x.await(t, "its problems to clear", func() bool { return len(x.Status().Problems) == 0 })
	}
}

// A node that has missed a secret rotation gets both secrets through a code, and keeps its data. After its inviter has
// died, Unpair restores its original data.
func TestAcceptAgainAndUnpair(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	ctx := longContext(t)
	all := newTestNodes(t, "a", "b")
	a, b := all[0], all[1]
	b.put(t, "k", "of b")
	single := b.core.ID()
	b.invite(t) // it has a home now, which Unpair must drop
	b.accept(t, a.invite(t).Code)
	b.put(t, "k", "of both")
	id, kept := b.core.ID(), b.Pairing().Kept
	b.await(t, "its state file", func() bool { return b.core.Cluster().Member.State().Member })

	p := a.core.Setup().File
	p.Secret, p.Trust = NewSecret(), NewSecret()
	a.pairByFile(t, p)
	if err := b.Accept(ctx, a.invite(t).Code); err != nil {
		t.Fatal(err)
	}
	if got := b.core.Setup().File; got.Secret != p.Secret || got.Trust != p.Trust || b.core.ID() != id || got.Retained != kept {
		t.Fatal("b lacks a secret, or is a new node")
	}
	b.put(t, "k", "of both again")

	a.Close()
	b.await(t, "the loss of its leader", func() bool { return !b.Status().Quorum })
	if err := (Remote{Socket: b.Socket()}).Unpair(ctx); err != nil {
		t.Fatal(err)
	}
	if got := b.get(t, "k"); got != "of b" || b.core.ID() != single || b.Pairing().Paired {
		t.Errorf("b reads %q as %s: %+v", got, b.core.ID(), b.Pairing())
	}
	b.invite(t) // it can be paired again
	if err := b.Unpair(ctx); err != nil {
		t.Fatal(err)
	}
	b.Close()
	b.start(t)
	if got := b.get(t, "k"); got != "of b" || b.core.Cluster() != nil {
		t.Errorf("after a restart b reads %q", got)
	}
}

// The inviter dies after admitting the other node, but before replicating any data to it.
func TestUnpairBeforeReplication(t *testing.T) {
	t.Parallel()
	all := newTestNodes(t, "a", "b")
	a, b := all[0], all[1]
	b.put(t, "k", "of b")
	b.accept(t, a.invite(t).Code)
	b.await(t, "its state file", func() bool { return b.core.Cluster().Member.State().Member })
	b.Close()
	a.Close()
	s, err := b.core.Dir.LoadState()
	if err != nil {
		t.Fatal(err)
	}
	s.Member = false
	s.EtcdCluster = 0
	s.EtcdMember = 0
	if err := errors.Join(b.core.Dir.SaveState(s), b.core.Dir.Discard()); err != nil {
		t.Fatal(err)
	}
	b.start(t)
	if err := b.Unpair(longContext(t)); err != nil {
		t.Fatal(err)
	}
	if got := b.get(t, "k"); got != "of b" {
		t.Errorf("b reads %q", got)
	}
}

// If two machines accept each other's code, at most one gives up its data. Allow holds the first
// exchange until the second has ended.
func TestAcceptEachOther(t *testing.T) {
	t.Parallel()
	ctx := longContext(t)
	all := newTestNodes(t, "a", "b")
	a, b := all[0], all[1]
	asked := make(chan Applicant, 1)
	ofA := a.invite(t, InviteOptions{Allow: func(ctx context.Context, who Applicant) bool {
		asked <- who
		<-ctx.Done()
		return true
	}})
	ofB := b.invite(t)
	var accepting sync.WaitGroup
	var atB error
	defer accepting.Wait()
	short, cancel := context.WithCancel(ctx)
	defer cancel()
	accepting.Go(func() { atB = b.Accept(short, ofA.Link, AcceptOptions{GiveUpData: true}) })
	select {
	case who := <-asked:
		if who.Name != "b" || a.Pairing().Invitation.State != "asking" {
			t.Errorf("Allow is asked about %+v in %+v", who, a.Pairing())
		}
	case <-ctx.Done():
		t.Fatal("Allow is not asked")
	}
	wantRefusal(t, a.Accept(ctx, ofB.Link), "code-over")
	accepting.Wait()
	wantRefusal(t, atB, "code-over")
}

func TestPairingRefused(t *testing.T) {
	t.Parallel()
	ctx := longContext(t)
	b := newTestNode(t, "b")
	l, err := net.Listen("tcp", b.gossipAddr())
	if err != nil {
		t.Fatal(err)
	}
	_, err = b.Invite(ctx)
	wantRefusal(t, err, "pair-port")
	l.Close()
	wantRefusal(t, b.Accept(ctx, pairing.NewCode().Text()+"@"+newLoopback()), "code-unanswered")
	if b.Pairing().Paired || exists(b.core.Dir.Paired()) {
		t.Error("it is paired")
	}
	for _, cfg := range []Config{{}, {DataDir: "d", Join: []string{"10.0.0.1"}}, {DataDir: "d", TLS: TLS{CAFile: "ca"}}} {
		_, err := unstarted(t, cfg).Invite(ctx)
		wantRefusal(t, err, "pair-config")
	}
}

// Unpair does nothing for a single node, also for one that could never be paired.
func TestUnpairTemporaryNode(t *testing.T) {
	t.Parallel()
	n, err := Start(longContext(t), Config{})
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	if err := n.Unpair(longContext(t)); err != nil {
		t.Error(err)
	}
}
