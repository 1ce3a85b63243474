package embed_test

import (
	"context"
	"fmt"
	"reflect"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/testenv"
)

// A response belongs to the caller. Modifying it, as some programs modify a key to request the next page, affects
// nobody else.
func TestResponsesDoNotAliasStore(t *testing.T) {
	testenv.Long(t)
	ms := startCluster(t, 3)
	c, ctx := ms[0].Client(), t.Context()
	put := func(key string, opts ...clientv3.OpOption) {
		t.Helper()
		if _, err := c.Put(ctx, key, "of "+key, opts...); err != nil {
			t.Fatal(err)
		}
	}
	lease, err := c.Grant(ctx, 600)
	if err != nil {
		t.Fatal(err)
	}
	put("own/a", clientv3.WithLease(lease.ID))
	put("own/b")
	c.RoleAdd(ctx, "own")
	c.RoleGrantPermission(ctx, "own", "a", "b", clientv3.PermissionType(clientv3.PermReadWrite))

	for name, call := range sampleCalls(c, lease) {
		put("own/c")
		before, members := dumpKeys(t, ms), ms[1].Members()
		watched := c.Watch(ctx, "own/", clientv3.WithPrefix(), clientv3.WithCreatedNotify())
		<-watched
		for range 3 {
			put("own/b") // fills the watch's buffers, so the next event waits in the store
		}
		r, err := call(ctx)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		if scribble(reflect.ValueOf(r)) == 0 {
			t.Errorf("%s: nothing to modify in %+v", name, r)
		}
		put("own/c")
		for seen := false; !seen; {
			for _, e := range (<-watched).Events {
				if k, v := string(e.Kv.Key), string(e.Kv.Value); e.Type == clientv3.EventTypePut && v != "of "+k {
					t.Errorf("%s: a watch delivered %q=%q", name, k, v)
				}
				seen = seen || (e.Type == clientv3.EventTypePut && string(e.Kv.Key) == "own/c")
			}
		}
		if after := dumpKeys(t, ms); after != before {
			t.Fatalf("%s: the members had\n%sand have\n%s", name, before, after)
		}
		if after := ms[0].Members(); !reflect.DeepEqual(after, members) {
			t.Fatalf("%s: the members were %+v and are %+v", name, members, after)
		}
	}
}

// sampleCalls returns calls that cover every response type.
func sampleCalls(c *clientv3.Client, lease *clientv3.LeaseGrantResponse) map[string]func(context.Context) (any, error) {
	all := clientv3.WithPrefix()
	keys := clientv3.WithKeysOnly()
	prev := clientv3.WithPrevKV()
	reads := []clientv3.Op{clientv3.OpGet("own/", all), clientv3.OpGet("own/", all, keys), clientv3.OpGet("own/b", keys)}
	touch := clientv3.OpPut("own/a", "", clientv3.WithIgnoreValue(), clientv3.WithIgnoreLease(), prev)
	writes := append([]clientv3.Op{touch, clientv3.OpDelete("own/c", prev)}, reads...)
	never := clientv3.Compare(clientv3.Version("own/a"), "=", 0)
	return map[string]func(context.Context) (any, error){
		"read":         func(ctx context.Context) (any, error) { return c.Get(ctx, "own/", all) },
		"read of keys": func(ctx context.Context) (any, error) { return c.Get(ctx, "own/", all, keys) },
		"read of one":  func(ctx context.Context) (any, error) { return c.Get(ctx, "own/b", keys, clientv3.WithSerializable()) },
		"sorted read": func(ctx context.Context) (any, error) {
			return c.Get(ctx, "own/", all, keys, clientv3.WithLastCreate()[0])
		},
		"read by values": func(ctx context.Context) (any, error) {
			return c.Get(ctx, "own/", all, keys, clientv3.WithSort(clientv3.SortByValue, clientv3.SortDescend))
		},
		"past read": func(ctx context.Context) (any, error) {
			return c.Get(ctx, "own/", all, keys, clientv3.WithRev(lease.Revision+2))
		},
		"put":         func(ctx context.Context) (any, error) { r, err := c.Do(ctx, touch); return r.Put(), err },
		"delete":      func(ctx context.Context) (any, error) { return c.Delete(ctx, "own/c", prev) },
		"reading txn": func(ctx context.Context) (any, error) { return c.Txn(ctx).Then(reads...).Commit() },
		"writing txn": func(ctx context.Context) (any, error) { return c.Txn(ctx).If(never).Else(writes...).Commit() },
		"nested txn": func(ctx context.Context) (any, error) {
			return c.Txn(ctx).Then(clientv3.OpTxn(nil, []clientv3.Op{clientv3.OpTxn(nil, writes, nil)}, nil)).Commit()
		},
		"lease": func(ctx context.Context) (any, error) {
			return c.TimeToLive(ctx, lease.ID, clientv3.WithAttachedKeys())
		},
		"leases":  func(ctx context.Context) (any, error) { return c.Leases(ctx) },
		"renewal": func(ctx context.Context) (any, error) { return c.KeepAliveOnce(ctx, lease.ID) },
		"members": func(ctx context.Context) (any, error) { return c.MemberList(ctx) },
		"status":  func(ctx context.Context) (any, error) { return c.Status(ctx, "") },
		"alarms":  func(ctx context.Context) (any, error) { return c.AlarmList(ctx) },
		"hash":    func(ctx context.Context) (any, error) { return c.HashKV(ctx, "", 0) },
		"role":    func(ctx context.Context) (any, error) { return c.RoleGet(ctx, "own") },
		"roles":   func(ctx context.Context) (any, error) { return c.RoleList(ctx) },
	}
}

// dumpKeys returns the stored keys, both as listed by the index and as looked up by name. It fails the test if the
// members differ.
func dumpKeys(t *testing.T, ms []*embed.Member) string {
	t.Helper()
	var first string
	for i, m := range ms {
		var b strings.Builder
		for _, opts := range [][]clientv3.OpOption{{clientv3.WithPrefix()}, {clientv3.WithPrefix(), clientv3.WithKeysOnly()}} {
			r, err := m.Client().Get(t.Context(), "own/", opts...)
			if err != nil {
				t.Fatal(err)
			}
			for _, kv := range r.Kvs {
				one, err := m.Client().Get(t.Context(), string(kv.Key))
				if err != nil {
					t.Fatal(err)
				}
				fmt.Fprintf(&b, "%q=%q, found %d\n", kv.Key, kv.Value, one.Count)
			}
		}
		if i == 0 {
			first = b.String()
		} else if b.String() != first {
			t.Fatalf("one member has\n%sanother\n%s", first, b.String())
		}
	}
	return first
}

// scribble changes every byte, number and string reachable from v, and returns their count.
func scribble(v reflect.Value) (n int) {
	switch v.Kind() {
	case reflect.Pointer, reflect.Interface:
		if !v.IsNil() {
			n = scribble(v.Elem())
		}
	case reflect.Slice:
		for i := range v.Len() {
			n += scribble(v.Index(i))
		}
	case reflect.Struct:
		for i := range v.NumField() {
			if v.Type().Field(i).IsExported() {
				n += scribble(v.Field(i))
			}
		}
	case reflect.Uint8, reflect.Uint32, reflect.Uint64:
		v.SetUint(v.Uint() ^ 1)
		return 1
	case reflect.Int32, reflect.Int64:
		v.SetInt(v.Int() + 1)
		return 1
	case reflect.String:
		v.SetString("overwritten")
		return 1
	}
	return n
}
