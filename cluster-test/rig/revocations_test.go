package rig

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/extent"
	"github.com/quorate/quorate/node"
)

// A member commits the ends of leases later than it acknowledges them. A power cut in between must
// undo none of them, and leave all members equal.
func TestPowerCutAmidRevocations(t *testing.T) {
	extent.Long(t)
	if err := noDisk(); err != nil {
		t.Skip(err)
	}
	c, err := newSite(t).Form(t.Context(), Plan{Seed: 1, SharedNetwork: true})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	var clients []*clientv3.Client
	for _, n := range c.Nodes {
		r, err := node.Dial(t.Context(), n.socket())
		if err != nil {
			t.Fatal(err)
		}
		defer r.Close(context.Background())
		clients = append(clients, r.Etcd())
	}
	ctx, stop := context.WithCancel(t.Context())
	var l leasing
	var working sync.WaitGroup
	defer working.Wait()
	defer stop()
	for i := range 24 {
		working.Go(func() { l.work(ctx, clients[i%len(clients)], i == 0) })
	}
	for i, kind := range []string{"power cut", "power cut of one", "power cut"} {
		for enough, end := l.ends.Load()+100, time.Now().Add(patience); l.ends.Load() < enough; time.Sleep(10 * time.Millisecond) {
			if time.Now().After(end) {
				t.Fatalf("no leases end before the %s", kind)
			}
		}
		f := Faults[slices.IndexFunc(Faults, func(f Fault) bool { return f.Kind == kind })]
		if err := c.Inflict(ctx, f, c.Nodes[i], 0); err != nil {
			t.Fatal(err)
		}
	}
	stop()
	working.Wait()
	if err := c.Ready(t.Context()); err != nil {
		t.Fatal(err)
	}
	// A call that was given up may still take effect between two members' answers.
	for end := time.Now().Add(time.Minute); ; time.Sleep(100 * time.Millisecond) {
		if err = l.compare(t.Context(), clients); err == nil {
			break
		}
		if time.Now().After(end) {
			t.Fatal(err)
		}
	}
	t.Logf("%d revocations were acknowledged", l.ends.Load())
}

// leasing notes what was acknowledged.
type leasing struct {
	revoked sync.Map // by lease: true if its end was acknowledged, false if it is to stay
	ends    atomic.Int64
}

func (l *leasing) work(ctx context.Context, c *clientv3.Client, keeps bool) {
	for ctx.Err() == nil {
		try, cancel := context.WithTimeout(ctx, 5*time.Second)
		lease, err := c.Grant(try, 3600) // none expires, so nothing mends an undone revocation
		if err == nil {
			_, err = c.Put(try, fmt.Sprint("leased/", lease.ID), "", clientv3.WithLease(lease.ID))
		}
		if err == nil && !keeps {
			if _, err = c.Revoke(try, lease.ID); err == nil {
				l.ends.Add(1)
			}
		}
		if cancel(); err != nil {
			time.Sleep(50 * time.Millisecond)
			continue
		}
		l.revoked.Store(lease.ID, !keeps)
	}
}

// compare reads the leases, the keys and the checksum of each member.
func (l *leasing) compare(ctx context.Context, clients []*clientv3.Client) error {
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	var first string
	members := map[uint64]bool{}
	for _, c := range clients {
		keys, err := c.Get(ctx, "leased/", clientv3.WithPrefix())
		if err != nil {
			return err
		}
		listed, err := c.Leases(ctx)
		if err != nil {
			return err
		}
		sum, err := c.HashKV(ctx, c.Endpoints()[0], keys.Header.Revision)
		if err != nil {
			return err
		}
		if members[listed.MemberId] {
			return errors.New("a node is not served by its own member")
		}
		members[listed.MemberId] = true
		var leases []clientv3.LeaseID
		for _, s := range listed.Leases {
			leases = append(leases, s.ID)
		}
		slices.Sort(leases)
		for _, kv := range keys.Kvs {
			if !slices.Contains(leases, clientv3.LeaseID(kv.Lease)) {
				return fmt.Errorf("the key %s has a lease that is gone", kv.Key)
			}
		}
		for id, revoked := range l.revoked.Range {
			if slices.Contains(leases, id.(clientv3.LeaseID)) == revoked {
				return fmt.Errorf("the lease %x is there or not against what was acknowledged; revoked: %v", id, revoked)
			}
		}
		state := fmt.Sprintf("at %d: %x, %x", keys.Header.Revision, sum.Hash, leases)
		if first = cmp.Or(first, state); state != first {
			return fmt.Errorf("members differ:\n%s\n%s", first, state)
		}
	}
	return nil
}
