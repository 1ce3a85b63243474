//go:build linux && amd64

package scenes

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/node"
)

// A member dies while the database is full, and returns after room was made. It must not call the cluster full.
func oldDataIsNoFullCluster(s *site) {
	s.three(node.Config{EtcdConfig: func(e *embed.EtcdConfig) {
		e.QuotaBackendBytes = 16 << 20
		e.SnapshotCount, e.SnapshotCatchUpEntries = 20, 5
	}})
	leader, m := s.first(true), s.first(false)
	full := func() bool {
		return slices.ContainsFunc(m.Status().Problems, func(p node.Problem) bool { return p.Code == "quota-exceeded" })
	}
	s.on(m, func(ctx context.Context) error {
		for i := 0; !full() && ctx.Err() == nil; i++ {
			m.Etcd().Put(ctx, fmt.Sprint("fill/", i), strings.Repeat("x", 64<<10)) // the last ones are refused
			time.Sleep(50 * time.Millisecond)
		}
		return ctx.Err()
	})
	time.Sleep(time.Second)
	m.proc.Kill()
	s.on(leader, func(ctx context.Context) (err error) {
		for i := 0; i < 200 && err == nil; i++ { // so many entries that the member gets a copy
			_, err = leader.Etcd().Delete(ctx, "fill/", clientv3.WithPrefix())
			time.Sleep(200 * time.Millisecond)
		}
		return err
	})
	s.start(m)
	for range 200 {
		s.want(!full(), "it says %v", m.Status().Problems)
		time.Sleep(5 * time.Millisecond)
	}
	s.inOrder()
}
