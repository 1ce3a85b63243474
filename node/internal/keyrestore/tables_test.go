package keyrestore_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/node/internal/keyrestore"
)

const records = "/quorate/v1/table/"

// putAll puts pairs of keys and values in one transaction.
func putAll(t *testing.T, c *clientv3.Client, pairs ...string) {
	var ops []clientv3.Op
	for pair := range slices.Chunk(pairs, 2) {
		ops = append(ops, clientv3.OpPut(pair[0], pair[1]))
	}
	if _, err := c.Txn(t.Context()).Then(ops...).Commit(); err != nil {
		t.Fatal(err)
	}
}

func TestRowPolicies(t *testing.T) {
	want := map[string]string{records + "gone": "", "gone/1": "old", "same/1": "old", "users/1": "old", "users": "old", "users0": "old"}
	for rollBack, after := range map[bool]string{false: "[ new new new new new]", true: "[old old  old old ]"} {
		synctest.Test(t, func(t *testing.T) {
			s, _ := store(t)
			s.RollBackRows = rollBack
			putAll(t, s.Client, records+"users", "", records+"same", "", "same/1", "old",
				"users/1", "new", "users/2", "new", "users", "new", "users0", "new", "plain/1", "new")
			_, dryErr := s.DryRun(t.Context(), want)
			_, runErr := s.Run(t.Context(), want)
			for _, err := range []error{dryErr, runErr} {
				rows, refused := errors.AsType[*keyrestore.RowsError](err)
				if refused == rollBack || (refused && fmt.Sprint(rows.Tables) != "[gone users]") || (!refused && err != nil) {
					t.Errorf("%t: %v", rollBack, err)
				}
			}
			var got []string
			for _, key := range []string{"gone/1", "users/1", "users/2", "users", "users0", "plain/1"} {
				got = append(got, value(t, s.Client, key))
			}
			if fmt.Sprint(got) != after {
				t.Errorf("%t: the values are %q, want %s", rollBack, got, after)
			}
		})
	}
}

// A transaction commits just before one try of the restore, which other writes have failed until then. The later tries
// write all keys, whatever differs. The table is known or new.
func TestRowsWrittenDuringRestore(t *testing.T) {
	for _, only := range []*keyrestore.Selection{nil, {Keys: []string{"plain"}, Prefixes: []string{"users/", "orders/"}}} {
		for _, table := range []string{"users", "orders"} {
			for _, commitAt := range []int{1, 6} {
				synctest.Test(t, func(t *testing.T) {
					s, send := store(t)
					s.Only = only
					putAll(t, s.Client, records+"users", "", "users/1", "old", "plain", "new")
					try := 0
					s.Propose = func(ctx context.Context, txn *pb.TxnRequest) error {
						if try++; try < commitAt {
							putAll(t, s.Client, "plain", "new")
						} else if try == commitAt {
							putAll(t, s.Client, table+"/1", "new")
							if table != "users" {
								putAll(t, s.Client, records+table, "")
							}
						}
						return send(ctx, txn)
					}
					_, err := s.Run(t.Context(), map[string]string{"users/1": "old", "plain": "old"})
					_, refused := errors.AsType[*keyrestore.RowsError](err)
					restored := err == nil && value(t, s.Client, "plain") == "old"
					wantRefusal := table != "users"
					if row := value(t, s.Client, table+"/1"); row != "new" || refused != wantRefusal || restored == wantRefusal {
						t.Errorf("%v, %s at try %d: the row is %q; %v", only, table, commitAt, row, err)
					}
				})
			}
		}
	}
}

// Before each try, a request changes a row, and adds a row with a TTL to a table of its own and to a mixed one.
func TestRollbackUnderRequests(t *testing.T) {
	for _, only := range []*keyrestore.Selection{nil, {Keys: []string{"users/1"}, Prefixes: []string{"users/", "requests/"}}} {
		synctest.Test(t, func(t *testing.T) {
			s, send := store(t)
			s.RollBackRows, s.Only = true, only
			lease, err := s.Client.Grant(t.Context(), 3600)
			if err != nil {
				t.Fatal(err)
			}
			putAll(t, s.Client, records+"users", "", records+"requests", "", "users/1", "new")
			tries := 0
			s.Propose = func(ctx context.Context, txn *pb.TxnRequest) error {
				tries++
				ttl := clientv3.WithLease(lease.ID)
				_, err := s.Client.Txn(ctx).Then(clientv3.OpPut("users/1", "new"), clientv3.OpPut(fmt.Sprint("users/0", tries), "new"),
					clientv3.OpPut(fmt.Sprint("requests/", tries), "seen", ttl), clientv3.OpPut(fmt.Sprint("users/new", tries), "pending", ttl)).Commit()
				return errors.Join(err, send(ctx, txn))
			}
			_, err = s.Run(t.Context(), map[string]string{"users/1": "old"})
			got := []string{value(t, s.Client, "users/1")}
			for _, prefix := range []string{"users/0", "requests/", "users/new"} {
				got = append(got, value(t, s.Client, fmt.Sprint(prefix, tries)))
			}
			if err != nil || fmt.Sprint(got) != "[old  seen pending]" {
				t.Errorf("%v: the values are %q after %d tries; %v", only, got, tries, err)
			}
		})
	}
}
