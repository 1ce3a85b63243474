package keyrestore_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"testing"
	"testing/synctest"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quorate/quorate/node/internal/keyrestore"
)

// Since the snapshot, a job was finished and the table was created, or only a row was added.
func TestNamespace(t *testing.T) {
	for ns, above := range map[string]string{"shop/": "shop/", "a/shop:": "a/"} {
		job := ns + "/quorate/v1/queue/mail/q/1"
		rows := &keyrestore.Selection{Prefixes: []string{ns + "orders/"}}
		for _, tc := range []struct {
			only               *keyrestore.Selection
			finished, rollBack bool
			want               string
		}{
			{nil, true, true, "recipes"},
			{&keyrestore.Selection{Prefixes: []string{above}}, true, true, "recipes"},
			{nil, false, false, "rows"},
			{rows, true, false, "rows"},
			{&keyrestore.Selection{Keys: []string{ns + "orders/1"}}, true, false, "rows"},
			{nil, false, true, "restored"},
			{rows, true, true, "restored"},
		} {
			synctest.Test(t, func(t *testing.T) {
				s, _ := store(t)
				s.Only, s.RollBackRows = tc.only, tc.rollBack
				putAll(t, s.Client, ns+records+"orders", "record", ns+"/quorate/v1/sys/replaced", "", ns+"orders/1", "new")
				if !tc.finished {
					putAll(t, s.Client, job, "job")
				}
				_, err := s.Run(t.Context(), selectFrom(map[string]string{job: "job", ns + "orders/1": "old"}, tc.only))
				got, row := fmt.Sprint(err), "new"
				if e, ok := errors.AsType[*keyrestore.NamespaceError](err); ok && e.Namespaces[0] == ns {
					got = "recipes"
				} else if e, ok := errors.AsType[*keyrestore.RowsError](err); ok && e.Tables[0] == ns+"orders" {
					got = "rows"
				} else if err == nil {
					got, row = "restored", "old"
				}
				if got != tc.want || value(t, s.Client, ns+"orders/1") != row || (value(t, s.Client, job) == "") != tc.finished ||
					value(t, s.Client, ns+records+"orders") == "" {
					t.Errorf("%s, %+v: %s", ns, tc, got)
				}
			})
		}
	}
}

// A transaction commits just before the first try that writes all keys, whatever differs.
func TestNamespaceWrittenDuringRestore(t *testing.T) {
	const queue = "shop//quorate/v1/queue/mail/q/"
	for _, written := range []map[string]string{
		{queue + "2": "job", "shop/users/1": "new"},
		{"shop/" + records + "orders": "record", "shop/orders/1": "new"},
	} {
		synctest.Test(t, func(t *testing.T) {
			s, send := store(t)
			want := map[string]string{queue + "1": "job", "shop/" + records + "users": "record", "shop/users/1": "old", "shop/mode": "old"}
			for key, value := range want {
				putAll(t, s.Client, key, value)
			}
			putAll(t, s.Client, "shop/mode", "new")
			try := 0
			s.Propose = func(ctx context.Context, txn *pb.TxnRequest) error {
				putAll(t, s.Client, "shop/mode", "new")
				if try++; try == 6 {
					for key, value := range written {
						putAll(t, s.Client, key, value)
					}
				}
				return send(ctx, txn)
			}
			_, err := s.Run(t.Context(), want)
			after := map[string]string{}
			for key := range written {
				after[key] = value(t, s.Client, key)
			}
			isNewTable := written[queue+"2"] == ""
			if !maps.Equal(after, written) || (err != nil) != isNewTable || (value(t, s.Client, "shop/mode") == "new") != isNewTable {
				t.Errorf("%v became %v; %v", written, after, err)
			}
		})
	}
}
