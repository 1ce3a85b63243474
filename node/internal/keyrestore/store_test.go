package keyrestore_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/node/internal/keyrestore"
)

// store returns a real etcd in virtual time. send hands it a transaction.
func store(t *testing.T) (s keyrestore.Store, send func(context.Context, *pb.TxnRequest) error) {
	m, err := embed.StartVirtual(t.Context(), embed.Config{Name: "virtual", Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { m.Stop(context.Background()) })
	<-m.Ready()
	return keyrestore.Store{Client: m.Client(), Propose: m.Propose, FreeBytes: 1 << 30}, m.Propose
}

func value(t *testing.T, c *clientv3.Client, key string) string {
	r, err := c.Get(t.Context(), key)
	if err != nil {
		t.Fatal(err)
	}
	if len(r.Kvs) == 0 {
		return ""
	}
	return string(r.Kvs[0].Value)
}

// An abandoned proposal has no effect if it arrives late.
func TestLateProposal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, send := store(t)
		var late *pb.TxnRequest
		s.Propose = func(ctx context.Context, txn *pb.TxnRequest) error {
			if late == nil {
				late = txn
				return nil
			}
			return send(ctx, txn)
		}
		if res, err := s.Run(t.Context(), map[string]string{"a": "old"}); err != nil || res.Keys != 1 || value(t, s.Client, "a") != "old" {
			t.Fatalf("%+v, %v", res, err)
		}
		if _, err := s.Client.Delete(t.Context(), "a"); err != nil {
			t.Fatal(err)
		}
		if err := send(t.Context(), late); err != nil {
			t.Fatal(err)
		}
		if _, err := s.Client.Put(t.Context(), "/quorate/behind", ""); err != nil || value(t, s.Client, "a") != "" {
			t.Errorf("the late proposal took effect; %v", err)
		}
	})
}

// A key that is deleted between the read and the transaction is restored all the same.
func TestConcurrentDelete(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, send := store(t)
		if _, err := s.Client.Put(t.Context(), "same", "old"); err != nil {
			t.Fatal(err)
		}
		s.Propose = func(ctx context.Context, txn *pb.TxnRequest) error {
			_, err := s.Client.Delete(ctx, "same")
			return errors.Join(err, send(ctx, txn))
		}
		if _, err := s.Run(t.Context(), map[string]string{"same": "old", "gone": "old"}); err != nil || value(t, s.Client, "same") != "old" {
			t.Errorf("the key is %q; %v", value(t, s.Client, "same"), err)
		}
	})
}

func TestTooLarge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := store(t)
		if _, err := s.Run(t.Context(), map[string]string{"a": strings.Repeat("x", keyrestore.MaxBytes)}); !errors.Is(err, keyrestore.ErrTooLarge) ||
			value(t, s.Client, "a") != "" {
			t.Error(err)
		}
	})
}

// Before each try, a program adds keys with a TTL, wherever their slashes are. Many more of them exist already.
func TestRestoreAmidNewLeasedKeys(t *testing.T) {
	for _, tt := range []struct{ prefix, permanent, leased string }{
		{"/app/", "/app/routes/%d", "/app/sessions/%d"},
		{"/app/", "/app/users/%d/name", "/app/users/%d/token"},
		{"//", "//%d", "//%d/x/y"},
		{"", "route%d", "session%d"},
	} {
		synctest.Test(t, func(t *testing.T) {
			s, send := store(t)
			if tt.prefix != "" {
				s.Only = &keyrestore.Selection{Prefixes: []string{tt.prefix}}
			}
			lease, err := s.Client.Grant(t.Context(), 3600)
			if err != nil {
				t.Fatal(err)
			}
			added := 0
			addLeased := func() error {
				added++
				_, err := s.Client.Put(t.Context(), fmt.Sprintf(tt.leased, added), "live", clientv3.WithLease(lease.ID))
				return err
			}
			for range 300 {
				if err := addLeased(); err != nil {
					t.Fatal(err)
				}
			}
			spoilt, newer := fmt.Sprintf(tt.permanent, 1), fmt.Sprintf(tt.permanent, 2)
			putAll(t, s.Client, spoilt, "new", newer, "new")
			var ops int
			s.Propose = func(ctx context.Context, txn *pb.TxnRequest) error {
				ops = len(txn.Success[0].GetRequestTxn().Success)
				return errors.Join(addLeased(), send(ctx, txn))
			}
			_, err = s.Run(t.Context(), map[string]string{spoilt: "old"})
			left, _ := s.Client.TimeToLive(t.Context(), lease.ID, clientv3.WithAttachedKeys())
			if err != nil || value(t, s.Client, spoilt) != "old" || value(t, s.Client, newer) != "" || len(left.Keys) != added || ops > 20 {
				t.Errorf("%+v: %d of %d leased keys are left, after %d operations; %v", tt, len(left.Keys), added, ops, err)
			}
		})
	}
}
