package embed

import (
	"context"
	"runtime"
	"strconv"
	"sync"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/embed/internal/etcdpatch"
)

// A forced commit, a write and a watch progress request may interleave in any order. A deadlock hangs this test.
func TestForcedCommitBesideProgress(t *testing.T) {
	m, err := StartVirtual(t.Context(), Config{Name: "a", Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	defer m.Stop(context.Background())
	<-m.Ready()
	stream := m.srv.Watchable().NewWatchStream()
	defer stream.Close()

	var others sync.WaitGroup
	defer others.Wait()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	progress := func() { stream.RequestProgressAll() }
	commit := func() { etcdpatch.ForceCommit(m.srv) }
	for _, step := range []func(){progress, commit} {
		others.Go(func() {
			for ctx.Err() == nil {
				step()
				runtime.Gosched()
			}
		})
	}
	var puts []clientv3.Op
	for i := range 100 {
		puts = append(puts, clientv3.OpPut(strconv.Itoa(i), "v"))
	}
	for range 100 {
		if _, err := m.client.Txn(ctx).Then(puts...).Commit(); err != nil {
			t.Fatal(err)
		}
	}
}
