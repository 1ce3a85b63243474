package node

import (
	"bytes"
	"context"
	"errors"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/embed/memberdir"
	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node/internal/backup"
	"github.com/quorate/quorate/node/internal/env"
	"github.com/quorate/quorate/node/internal/testhook"
)

// Lengths for corruptWAL.
const (
	oneRecord = 1
	wholeTail = 32 << 10
)

// corruptWAL writes the key "last", stops the node, and overwrites length bytes of the WAL from that write on. It
// returns the revision of the write.
func (tn *testNode) corruptWAL(t *testing.T, length int) (revision int64) {
	t.Helper()
	const value = "the last value"
	tn.put(t, "first", "v")
	put, err := tn.Etcd().Put(longContext(t), "last", value)
	if err := errors.Join(err, tn.Close()); err != nil {
		t.Fatal(err)
	}
	segment, err := os.OpenFile(filepath.Join(tn.walDir(), "0000000000000000-0000000000000000.wal"), os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer segment.Close()
	head := make([]byte, 128<<10)
	if _, err := segment.Read(head); err != nil {
		t.Fatal(err)
	}
	if _, err := segment.WriteAt(bytes.Repeat([]byte{0xff}, length), int64(bytes.Index(head, []byte(value)))); err != nil {
		t.Fatal(err)
	}
	return put.Header.Revision
}

func (tn *testNode) walDir() string { return memberdir.Dir{Data: tn.core.Dir.Member()}.WAL() }

// checkSalvaged starts the node, and checks that it has the last write, and revisions far above the old one.
func (tn *testNode) checkSalvaged(t *testing.T, old int64) {
	t.Helper()
	tn.start(t)
	got, err := tn.Etcd().Get(longContext(t), "last")
	if err != nil || got.Count != 1 || got.Header.Revision < old+1<<20 {
		t.Fatalf("after revision %d: %v, %v", old, got, err)
	}
	if kept := tn.core.Dir.RetainedNames(); len(kept) != 1 {
		t.Errorf("retained data: %v", kept)
	}
}

// The recovery runs in virtual time here. The simulation runs it inside Start.
func TestRecoverWALTail(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	b := newTestNode(t, "a")
	b.cfg.TTL = 5 * time.Minute
	for _, invited := range []bool{false, true} {
		if invited {
			b.invite(t)
		}
		oldID := b.Status().ID
		revision := b.corruptWAL(t, wholeTail)
		if problems := Inspect(b.cfg).Problems; len(problems) > 0 {
			t.Errorf("Inspect predicts a refusal: %v", problems)
		}
		ctx, cancel := context.WithTimeout(testhook.With(t.Context(), b.hook), 100*time.Millisecond)
		_, err := Start(ctx, b.cfg)
		cancel()
		if !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "--no-wait") {
			t.Fatalf("a start that is too short for the wait: %v", err)
		}
		synctest.Test(t, func(t *testing.T) {
			state, err := b.core.Dir.LoadState()
			if err != nil {
				t.Fatal(err)
			}
			e, owner := env.New(t.Context(), *b.cfg.toEnv())
			defer owner.MarkStopped(nil)
			began := time.Now()
			recovered, err := (&backup.Backup{Env: e}).RecoverWAL(t.Context(), state)
			if !recovered || time.Since(began) < b.cfg.TTL {
				t.Fatalf("recovered: %t, after %v; %v", recovered, time.Since(began), err)
			}
		})
		b.checkSalvaged(t, revision)
		if hasNewID := b.Status().ID != oldID; hasNewID != invited {
			t.Errorf("invited: %t, has a new node ID: %t", invited, hasNewID)
		}
	}
}

// Where the recovery is not automatic, the first advice restores all writes of the database.
func TestCorruptWALAdvice(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	for name, damage := range map[string]func(*testing.T, *testNode) int64{
		"middle": func(t *testing.T, b *testNode) int64 { return b.corruptWAL(t, oneRecord) },
		"no-heal": func(t *testing.T, b *testNode) int64 {
			b.cfg.NoHeal = true
			return b.corruptWAL(t, wholeTail)
		},
		"missing": func(t *testing.T, b *testNode) int64 {
			defer os.RemoveAll(b.walDir())
			return b.corruptWAL(t, oneRecord)
		},
		"former-peer": func(t *testing.T, b *testNode) int64 {
			b.invite(t)
			revision := b.corruptWAL(t, wholeTail)
			state, err := b.core.Dir.LoadState()
			addr := netip.AddrPortFrom(netip.MustParseAddr(b.hook.PairedListen), pairedPort+10)
			state.Peers = []rules.KnownNode{{ID: rules.NewState().ID, Gossip: addr, RPC: addr}}
			if err := errors.Join(err, b.core.Dir.SaveState(state)); err != nil {
				t.Fatal(err)
			}
			return revision
		},
	} {
		t.Run(name, func(t *testing.T) {
			b := newTestNode(t, "a")
			revision := damage(t, b)
			n, err := Start(testhook.With(longContext(t), b.hook), b.cfg)
			if err == nil {
				defer n.Close()
			}
			refusal, ok := errors.AsType[*Error](err)
			if !ok || !errors.Is(err, embed.ErrDamaged) || !strings.HasSuffix(refusal.Do, env.SalvageCommand(b.core.Dir)) {
				t.Fatalf("the start: %v", err)
			}
			result, err := Restore(longContext(t), b.cfg, b.core.Dir.Member(), RestoreOptions{NoWait: true})
			if err != nil || !strings.Contains(result.Warning, "may be lost") {
				t.Fatalf("the restore: %+v, %v", result, err)
			}
			b.checkSalvaged(t, revision)
		})
	}
}

// A member with a peer is neither recovered nor restored from its own WAL. Before that, the peer leaves and rejoins.
func TestPairWithCorruptWAL(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	nodes := newTestNodes(t, "a", "b")
	a := nodes[0]
	b := nodes[1]
	b.accept(t, a.invite(t).Code)
	b.awaitRoles(t, 1, 1)
	b.await(t, "its membership", func() bool { return b.core.Cluster().Member.State().Member })
	before := len(b.core.Dir.RetainedNames())
	if err := b.Leave(longContext(t), LeaveOptions{Force: true}); err != nil {
		t.Fatal(err)
	}
	b.await(t, "its retained data", func() bool { return len(b.core.Dir.RetainedNames()) == before+1 })
	if err := b.Join(longContext(t)); err != nil {
		t.Fatal(err)
	}
	b.await(t, "the deletion of that data", func() bool { return len(b.core.Dir.RetainedNames()) == before })

	a.corruptWAL(t, wholeTail)
	_, err := Restore(longContext(t), a.cfg, a.core.Dir.Member(), RestoreOptions{NoWait: true})
	if codeIn(err) != "restore-cluster" {
		t.Errorf("the restore: %v", err)
	}
	a.start(t)
	a.await(t, "its stop", func() bool { return a.Status().Phase == Blocked })
}
