package recipes_test

import (
	"context"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quorate/quorate/recipes"
)

// A restored cluster may keep its ID, and is detected by its revision. Held locks are lost, and can be acquired again.
func TestRestoredSnapshot(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.process(recipes.Options{TTL: recipes.MinTTL})
		must(w.m.Client().Put(w.ctx, "since the snapshot", ""))
		h := must(c.Mutex("a").Lock(w.ctx))
		restored := must(w.m.Client().Get(w.ctx, "a")).Header
		restored.Revision = 1
		f.set(func(f *faults) {
			f.stale = func(r *pb.RangeRequest) *pb.RangeResponse {
				if string(r.Key) != "/quorate/v1/sys/proof" {
					return nil
				}
				return &pb.RangeResponse{Header: restored}
			}
		})
		ctx, cancel := context.WithTimeout(w.ctx, time.Minute)
		defer cancel()
		select {
		case <-h.Lost():
		case <-ctx.Done():
			t.Fatal("a lock whose key is gone is still held")
		}
		if err := h.Err(); !strings.Contains(err.Error(), "snapshot") {
			t.Error(err)
		}
		f.heal()
		must(c.Mutex("a").Lock(ctx))
	})
}
