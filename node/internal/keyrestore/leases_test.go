package keyrestore_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/node/internal/keyrestore"
)

func putLeased(t *testing.T, c *clientv3.Client, key, value string) {
	lease, err := c.Grant(t.Context(), 3600)
	if err == nil {
		_, err = c.Put(t.Context(), key, value, clientv3.WithLease(lease.ID))
	}
	if err != nil {
		t.Fatal(err)
	}
}

func TestNamedKeyOnLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := store(t)
		putLeased(t, s.Client, "now", "old")
		s.Leased = map[string]bool{"then": true}
		for _, key := range []string{"now", "then"} {
			s.Only = &keyrestore.Selection{Keys: []string{key}}
			want := selectFrom(map[string]string{"now": "old"}, s.Only)
			_, dryErr := s.DryRun(t.Context(), want)
			_, runErr := s.Run(t.Context(), want)
			for _, err := range []error{dryErr, runErr} {
				if e, ok := errors.AsType[*keyrestore.LeaseError](err); !ok || e.Key != key || e.InSnapshot != (key == "then") {
					t.Errorf("%s: %v", key, err)
				}
			}
		}
		s.Only = &keyrestore.Selection{Keys: []string{"now"}}
		if _, err := s.DryRun(t.Context(), nil); !errors.Is(err, keyrestore.ErrSelection) {
			t.Errorf("the snapshot lacks the key: %v", err)
		}
	})
}

// Such keys stay and are reported, also in the tries that write all keys. A row that has lost its TTL is deleted.
func TestKeyThatChangedItsLease(t *testing.T) {
	for _, only := range []*keyrestore.Selection{nil, {Prefixes: []string{"licence/", "users/"}}} {
		for _, conflicts := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				s, send := store(t)
				s.Only, s.RollBackRows = only, true
				s.Leased = map[string]bool{"licence/bought": true, "licence/expired": true, "users/1": true, "users/2": true}
				s.Leased["licence//quorate/v1/lock/m/1"] = true // neither a claim nor a row is named
				putAll(t, s.Client, "licence/base", "new", "licence/bought", "new", "licence/new", "new", records+"users", "", "users/1", "new")
				putLeased(t, s.Client, "licence/leased", "new")
				s.Propose = func(ctx context.Context, txn *pb.TxnRequest) error {
					if conflicts {
						putAll(t, s.Client, "licence/base", "new")
					}
					return send(ctx, txn)
				}
				res, err := s.Run(t.Context(), map[string]string{"licence/base": "old", "licence/leased": "old"})
				var got []string
				for _, key := range []string{"licence/base", "licence/bought", "licence/leased", "licence/expired", "licence/new", "users/1"} {
					got = append(got, value(t, s.Client, key))
				}
				if err != nil || fmt.Sprint(got) != "[old new new   ]" || res.Skipped != `"licence/bought", "licence/expired", "licence/leased"` {
					t.Errorf("%v, %t: the values are %q; %+v, %v", only, conflicts, got, res, err)
				}
			})
		}
	}
}
