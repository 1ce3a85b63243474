package embed_test

import (
	"context"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/testenv"
)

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
