package embed_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/testenv"
)

// A member catches up by a raft snapshot, and no other member writes afterwards. Its status shows no backlog, and
// it accepts a delete, although its disk is nearly full.
func TestWriteAfterRaftSnapshot(t *testing.T) {
	testenv.Long(t)
	if raceDetector {
		t.Skip("etcd replaces its alarm list without a lock when it installs a raft snapshot")
	}
	t.Parallel()
	ms := startCluster(t, 3, func(c *embed.Config) {
		c.EtcdConfig = func(e *embed.EtcdConfig) { e.SnapshotCount, e.SnapshotCatchUpEntries = 1000, 10 }
		if c.Name == "m0" {
			c.MinFreeBytes = 1 << 60
		}
	})
	isolated, rest := ms[0], ms[1:]
	link := func(change func(s *etcdserver.EtcdServer, other types.ID)) {
		for _, m := range rest {
			change(m.Server(), isolated.Server().MemberID())
			change(isolated.Server(), m.Server().MemberID())
		}
	}
	link((*etcdserver.EtcdServer).CutPeer)
	const maxGap = 5000 // etcd rejects writes while more entries are committed but not applied
	lead := leader(t, rest)
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	var writers sync.WaitGroup
	for range 32 {
		writers.Go(func() {
			for lead.Status().Applied <= isolated.Status().Applied+maxGap+100 && ctx.Err() == nil {
				if _, err := lead.Client().Put(ctx, "k", ""); err != nil {
					time.Sleep(10 * time.Millisecond) // writes are refused until the other voter with space is connected
				}
			}
		})
	}
	writers.Wait()
	last, err := lead.Client().Put(ctx, "k", "last")
	if err != nil {
		t.Fatal(err)
	}
	link((*etcdserver.EtcdServer).MendPeer)
	eventually(t, "the member has the data, and no backlog", func() bool {
		r, err := isolated.Client().Get(t.Context(), "k")
		s := isolated.Status()
		return err == nil && string(r.Kvs[0].Value) == "last" && s.Applied == s.Committed
	})
	next, err := isolated.Client().Delete(t.Context(), "k")
	if err != nil {
		t.Fatal(err)
	}
	if got, want := next.Header.Revision, last.Header.Revision+1; got != want {
		t.Errorf("the delete has revision %d, want %d", got, want)
	}
}

// A member restarts, and no entry follows its last local snapshot. It calls BeforeCopy when the leader's snapshot arrives.
func TestBeforeCopyWithoutAppliedEntry(t *testing.T) {
	testenv.Long(t)
	if raceDetector {
		t.Skip("etcd replaces its alarm list without a lock when it installs a raft snapshot")
	}
	t.Parallel()
	var configs []embed.Config
	ms := startCluster(t, 3, func(c *embed.Config) {
		c.EtcdConfig = func(e *embed.EtcdConfig) { e.SnapshotCount, e.SnapshotCatchUpEntries = 1, 1 }
		configs = append(configs, *c)
	})
	put := func(m *embed.Member) {
		eventually(t, "a write succeeds", func() bool {
			_, err := m.Client().Put(t.Context(), "k", "v")
			return err == nil
		})
	}
	eventually(t, "the log ends at a snapshot", func() bool {
		put(ms[0])
		time.Sleep(100 * time.Millisecond)
		last := ms[0].Status().Applied
		saved, _ := filepath.Glob(filepath.Join(configs[0].Dir, "member", "snap", fmt.Sprintf("*-%016x.snap", last)))
		return saved != nil
	})
	if err := ms[0].Abandon(t.Context()); err != nil { // Stop could transfer leadership, which adds an entry
		t.Fatal(err)
	}
	for range 20 {
		put(leader(t, ms[1:]))
	}
	called := make(chan struct{})
	signal := sync.OnceFunc(func() { close(called) })
	configs[0].BeforeCopy = func(context.Context) { signal() }
	start(t, configs[0])
	waitFor(t, "BeforeCopy is called", called)
}

// A member returns over a slow link while clients read. Each read makes raft resend its first batch of entries. The
// member must not have to receive all these duplicates.
func TestCatchUpOverSlowLink(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	const missed, value = 4 << 20, 32 << 10
	var carried atomic.Int64
	var configs []embed.Config
	ms := startCluster(t, 3, func(c *embed.Config) {
		c.ListenURL = freeURL(t)
		slowLink(t, c.PeerURL, c.ListenURL, &carried)
		configs = append(configs, *c)
	})
	offline := without(ms, leader(t, ms))[0]
	awaitStart(t, offline)
	config := configs[slices.Index(ms, offline)]
	stop(t, offline)
	rest := without(ms, offline)
	write := func() {
		for range missed / 2 / value {
			eventually(t, "a write", func() bool {
				_, err := rest[0].Client().Put(t.Context(), "k", strings.Repeat("x", value))
				return err == nil
			})
		}
	}
	write()
	// A new leader does not know where the member's log ends, so its first probe fails.
	old := leader(t, rest)
	lead := without(rest, old)[0]
	eventually(t, "the other one leads", func() bool {
		return old.Server().MoveLeader(t.Context(), old.Status().ID, lead.Status().ID) == nil
	})
	write()
	end := lead.Server().AppliedIndex()

	ctx, cancel := context.WithCancel(t.Context())
	var reader sync.WaitGroup
	defer reader.Wait()
	defer cancel()
	reader.Go(func() {
		for ctx.Err() == nil {
			lead.Client().Get(ctx, "other")
			time.Sleep(2 * time.Millisecond)
		}
	})
	carried.Store(0)
	back := start(t, config)
	const maxBytes = 4 * missed
	eventually(t, "it has caught up", func() bool { return back.Server().AppliedIndex() >= end || carried.Load() > maxBytes })
	if n := carried.Load(); n > maxBytes {
		t.Errorf("the links have carried %d MiB, and the member has missed only %d MiB", n>>20, missed>>20)
	}
}

// slowLink forwards connections from one URL to the other, and limits responses to about 100 Mbit/s on each.
func slowLink(t *testing.T, from, to string, carried *atomic.Int64) {
	t.Helper()
	l, err := net.Listen("tcp", strings.TrimPrefix(from, "http://"))
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	var tasks sync.WaitGroup
	t.Cleanup(func() { cancel(); l.Close(); tasks.Wait() })
	forward := func(in net.Conn) {
		defer in.Close()
		out, err := net.Dial("tcp", strings.TrimPrefix(to, "http://"))
		if err != nil {
			return
		}
		defer out.Close()
		defer context.AfterFunc(ctx, func() { out.Close() })()
		tasks.Go(func() { io.Copy(out, in); out.Close() })
		for b := make([]byte, 64<<10); err == nil; {
			var n int
			if n, err = out.Read(b); err == nil {
				carried.Add(int64(n))
				time.Sleep(time.Duration(n) * 80 * time.Nanosecond)
				_, err = in.Write(b[:n])
			}
		}
	}
	tasks.Go(func() {
		for {
			in, err := l.Accept()
			if err != nil {
				return
			}
			tasks.Go(func() { forward(in) })
		}
	})
}
