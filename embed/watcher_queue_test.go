package embed_test

import (
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/embed"
)

// In virtual time a watch with a slow consumer misses nothing, and never lags in the store: etcd would crash the
// process once it has caught up with the others.
func TestVirtualSlowWatch(t *testing.T) {
	withVirtualMember(t, func(t *testing.T, m *embed.Member) {
		c, ctx := m.Client(), t.Context()
		slow := c.Watch(ctx, "k")
		const writes = 300
		var last int64
		for range writes {
			r, err := c.Put(ctx, "k", "v")
			if err != nil {
				t.Fatal(err)
			}
			last = r.Header.Revision
			time.Sleep(time.Millisecond)
		}
		if _, err := c.Compact(ctx, last); err != nil {
			t.Fatal(err)
		}
		seen := 0
		for seen < writes {
			catchesUp := c.Watch(ctx, "k", clientv3.WithRev(last))
			r, ok := <-slow
			if !ok || r.Err() != nil {
				t.Fatalf("after %d events: %v", seen, r.Err())
			}
			seen += len(r.Events)
			<-catchesUp
		}
	})
}
