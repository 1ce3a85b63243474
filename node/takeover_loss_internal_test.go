package node

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/bootstrap/rpc"
	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node/internal/address"
	"github.com/quorate/quorate/node/internal/datadir"
)

// awaitProblem waits until the node shows a problem with that code, and returns it.
func (tn *testNode) awaitProblem(t *testing.T, code string) (p Problem) {
	t.Helper()
	tn.await(t, code, func() (ok bool) {
		p, ok = byCode(tn.Status().Problems)[code]
		return ok
	})
	return p
}

// takeOverNow retries TakeOverAtOnce until it succeeds. Without names it returns the preview.
func (tn *testNode) takeOverNow(t *testing.T, lost ...string) (r TakeOverReport) {
	t.Helper()
	tn.await(t, "the take-over", func() bool {
		r, _ = tn.TakeOverAtOnce(longContext(t), lost...)
		return r.Lost != nil
	})
	return r
}

// A learner that was off takes over, and changes the secret. The voter returns with the old secret and newer data.
func TestLostNodeAfterNewSecret(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	nodes := pairedNodes(t, 2, nil)
	a := nodes[0]
	b := nodes[1]
	ctx := longContext(t)
	a.put(t, "k", "shared")
	shared := a.core.Member().Revision() // the voter does not wait for its learner
	b.await(t, "the last-write marker", func() bool { noted, _ := b.core.Dir.LastWrite(); return noted >= shared })
	b.Close()
	_, stored := b.core.Dir.LastWrite()
	a.put(t, "k", "only on a")
	old, err := a.pairer.Grant()
	if err != nil {
		t.Fatal(err)
	}
	a.Close()

	b.start(t)
	b.await(t, "the take-over advice", func() bool { return strings.Contains(b.awaitProblem(t, "no-quorum").Do, "take-over") })
	if _, err := b.TakeOver(ctx); err != nil {
		t.Errorf("the advised take-over is refused: %v", err)
	}
	for _, r := range []TakeOverReport{b.takeOverNow(t), b.takeOverNow(t, "a")} {
		if text := strings.Join(r.Text, " "); r.Heard || !r.LastWrite.Equal(stored) || !strings.Contains(text, "may be old") {
			t.Errorf("a learner that last stored a write at %v reports %+v", stored, r)
		}
	}
	if _, err := changeSecret(t, b.ChangeSecret, ChangeSecretOptions{}); err != nil {
		t.Fatal(err)
	}

	a.start(t)
	a.awaitProblem(t, "taken-over-secret")
	a.await(t, "its member to stop", func() bool { m := a.core.Member(); return m == nil })
	if ours, theirs := b.awaitProblem(t, "other-secret"), a.awaitProblem(t, "other-secret"); !strings.Contains(ours.Do, "invite here") ||
		!strings.Contains(theirs.Do, "invite on b") {
		t.Errorf("b advises %q, and a advises %q", ours.Do, theirs.Do)
	}
	_, err = a.Invite(ctx)
	wantRefusal(t, err, "pair-outdated")
	wantRefusal(t, b.pairer.UseGrant(ctx, old, a.core.Cluster().Own.RPC, false), "code-outdated")

	a.accept(t, b.invite(t).Link)
	a.await(t, "a decision", func() bool {
		kept, _ := a.core.Dir.FindUnreplicated()
		return kept != "" || a.Status().Phase == Blocked
	})
	if a.Status().Phase == Blocked { // on a busy machine its member may have started first, and an operator must choose
		a.awaitProblem(t, "taken-over")
		return
	}
	p := a.awaitProblem(t, "changes-set-aside")
	if got := a.get(t, "k"); got != "shared" {
		t.Errorf("a reads %q", got)
	}
	if err := a.RemoveSnapshot(ctx, p.Do[strings.LastIndex(p.Do, " ")+1:]); err != nil {
		t.Fatal(err)
	}
	a.await(t, "the problem to clear", func() bool { _, shown := byCode(a.Status().Problems)[p.Code]; return !shown })
}

// The lost voter returns after all member slots are filled. It starts no member, but must still report its unreplicated
// writes.
func TestLostNodeReturnsAsProxy(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	nodes := pairedNodes(t, 2, nil)
	a, b := nodes[0], nodes[1]
	b.put(t, "k", "shared")
	b.Close()
	a.put(t, "k", "only on a")
	a.Close()
	if err := os.Truncate(a.core.Dir.Member()+"/member/snap/db", 0); err != nil {
		t.Fatal(err)
	}

	b.start(t)
	b.takeOverNow(t, "a")
	for _, spare := range newTestNodes(t, "c", "d", "e") {
		spare.accept(t, b.invite(t).Link)
	}
	b.awaitRoles(t, 3, 1)

	a.start(t)
	a.awaitProblem(t, "changes-set-aside")
	if got := a.get(t, "k"); got != "shared" || a.core.Member() != nil {
		t.Errorf("a reads %q, and has the status %+v", got, a.Status())
	}
}

// A node that is excluded without a take-over stops no other node, and its open connections are closed.
func TestExcludedLearner(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	nodes := pairedNodes(t, 2, nil)
	a, b := nodes[0], nodes[1]
	b.put(t, "k", "before")
	_, conf, err := b.core.Identity.TLSConfigs()
	if err != nil {
		t.Fatal(err)
	}
	raft, _ := address.RaftAddr(a.core.Cluster().Own.PeerURL)
	var open []net.Conn
	for _, port := range []struct{ at, proto, send string }{ // neither connection has a timeout afterwards
		{raft.String(), "http/1.1", "POST /raft HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n\r\n"},
		{a.core.Cluster().Own.RPC.String(), rpc.EtcdProto, "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\x00\x00\x00\x04\x00\x00\x00\x00\x00"},
	} {
		conf := conf.Clone()
		conf.NextProtos = []string{port.proto}
		c, err := tls.Dial("tcp", port.at, conf)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		io.WriteString(c, port.send)
		open = append(open, c)
	}
	m := a.core.Member()
	learner := b.core.Member()
	done, err := changeSecret(t, a.ChangeSecret, ChangeSecretOptions{Without: []string{"b"}})
	wantChanged(t, done, err, a)
	for _, c := range open {
		c.SetDeadline(time.Now().Add(time.Minute))
		if _, err := io.Copy(io.Discard, c); errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("the connection to %v stays open", c.RemoteAddr())
		}
	}
	a.put(t, "k", "after")
	ctx, cancel := context.WithTimeout(longContext(t), time.Second)
	defer cancel()
	if _, err := learner.Client().Put(ctx, "k", "of b"); err == nil || learner.Revision() >= m.Revision() {
		t.Errorf("b still takes part: its write ends with %v, and it has revision %d of %d", err, learner.Revision(), m.Revision())
	}
	b.awaitProblem(t, "other-secret")
	a.Close()
	a.start(t)
	a.awaitProblem(t, "other-secret")
	a.put(t, "k2", "v")
	if a.get(t, "k") != "after" {
		t.Errorf("a reads %q", a.get(t, "k"))
	}
}

// A node with prior data accepts a code, gets the vote of the inviter that leaves, and restores alone.
func TestPairingNodeWithPriorData(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	all, ctx := newTestNodes(t, "a", "b"), longContext(t)
	a, b := all[0], all[1]
	save := func(x *testNode) SnapshotInfo {
		t.Helper()
		in, err := x.SaveSnapshot(ctx)
		if err != nil {
			t.Fatal(err)
		}
		return in
	}
	listed := func(x *testNode) []SnapshotInfo { l, _ := x.Snapshots(); return l }
	for range 20 {
		b.put(t, "k", "of b")
	}
	own := save(b)
	a.put(t, "k", "shared")
	b.accept(t, a.invite(t).Link)
	b.awaitRoles(t, 1, 1)
	b.get(t, "k")
	if len(listed(b)) > 0 {
		t.Errorf("after Accept b lists %+v", listed(b))
	}

	shared := save(a)
	foreign := b.DataDir() + "/" + b.Pairing().Kept + "/snapshots/" + own.Name
	for from, warns := range map[string]bool{foreign: true, shared.Path: false} {
		if result, err := a.Restore(ctx, from, RestoreOptions{DryRun: true}); err != nil || strings.Contains(result.Warning, "fences") != warns {
			t.Errorf("a restore of %s reports %q, %v", from, result.Warning, err)
		}
	}

	shared = save(b)
	if err := errors.Join(a.Leave(ctx), a.Unpair(ctx)); err != nil {
		t.Fatal(err)
	}
	b.awaitRoles(t, 1, 0)
	if len(listed(a)) > 0 {
		t.Errorf("after Unpair a lists %+v", listed(a))
	}
	b.put(t, "k", "spoilt")
	b.await(t, "sole membership", b.backup.IsSolePairedMember)
	result, err := b.Restore(ctx, shared.Name)
	if err != nil || !datadir.IsRetainedName(result.Kept) || b.get(t, "k") != "shared" {
		t.Fatalf("alone it restores %+v, %v", result, err)
	}
	names, _ := os.ReadDir(b.DataDir())
	for _, e := range names {
		if !datadir.IsKnownName(e.Name()) && e.Name()[0] != '.' { // a file that is being replaced
			t.Errorf("the table in package datadir lacks %s", e.Name())
		}
	}
	b.Close()
	if _, err := Restore(ctx, b.cfg, result.Kept, RestoreOptions{NoWait: true}); err != nil {
		t.Fatal(err)
	}
	b.start(t)
	if b.get(t, "k") != "spoilt" {
		t.Errorf("after the undo it reads %q", b.get(t, "k"))
	}
}

// After a reset a node begins at revision 1. Its snapshots must not stop new ones, and can still be restored.
func TestSnapshotsOfFormerData(t *testing.T) {
	t.Parallel()
	b, ctx := newTestNode(t, "b"), longContext(t)
	for range 5 {
		b.put(t, "k", "old")
	}
	old, err := b.SaveSnapshot(ctx)
	b.Close()
	if _, rerr := Reset(b.cfg); err != nil || rerr != nil {
		t.Fatal(err, rerr)
	}
	b.cfg.Snapshots.Every = 50 * time.Millisecond
	b.start(t)
	b.put(t, "k", "new")
	b.await(t, "a new snapshot before the former one", func() bool {
		l, _ := b.Snapshots()
		return len(l) > 1 && !l[0].Former && slices.ContainsFunc(l, func(in SnapshotInfo) bool { return in.Former && in.Name == old.Name })
	})
	if _, err := b.Restore(ctx, old.Name); err != nil || b.get(t, "k") != "old" {
		t.Errorf("the former snapshot: %v", err)
	}
}

func byCode(ps []Problem) map[string]Problem {
	m := make(map[string]Problem, len(ps))
	for _, p := range ps {
		m[p.Code] = p
	}
	return m
}
