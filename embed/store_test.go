package embed_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/testenv"
)

// A server that stops by itself, as after its removal, does not close its store under a reader, which would crash.
func TestReadsWhileServerEnds(t *testing.T) {
	checkLeaks(t)
	m, err := embed.Start(t.Context(), fastConfig(t))
	if err != nil {
		t.Fatal(err)
	}
	waitFor(t, "ready", m.Ready())
	if _, err := m.Client().Put(t.Context(), "k", "v"); err != nil {
		t.Fatal(err)
	}
	m.Server().KV().Commit() // or it is read from memory
	var readers sync.WaitGroup
	for range 8 {
		readers.Go(func() {
			for err := error(nil); err == nil; {
				_, err = m.Client().Get(context.Background(), "k", clientv3.WithSerializable())
			}
		})
	}
	m.Server().HardStop()
	readers.Wait()
	waitFor(t, "the member to exit", m.Done())
	if err := m.Stop(t.Context()); !errors.Is(err, embed.ErrFatal) {
		t.Errorf("Stop returned %v, want ErrFatal", err)
	}
}

// A client that stops reading its snapshot does not block the shutdown.
func TestStopWhileSnapshotIsSent(t *testing.T) {
	t.Parallel()
	cfg := fastConfig(t)
	cfg.Socket = testenv.ShortDir(t) + "/s"
	m := startReady(t, cfg)
	for i := range 32 { // more than flow control buffers
		if _, err := m.Client().Put(t.Context(), fmt.Sprint(i), strings.Repeat("x", 1<<20)); err != nil {
			t.Fatal(err)
		}
	}
	r, err := dial(t, cfg.Socket).SnapshotWithVersion(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := io.ReadFull(r.Snapshot, make([]byte, 1<<10)); err != nil {
		t.Fatal(err)
	}
	stop(t, m)
	r.Snapshot.Close()
}
