package sharedetcd

import (
	"context"
	"slices"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/namespace"
	"go.uber.org/zap"

	"github.com/quorate/quorate/internal/wait"
)

type tracingKV struct {
	clientv3.KV
	_ []string // not comparable
}

func TestDetectPrefix(t *testing.T) {
	for name, request := range map[string]func(context.Context, clientv3.KV){
		"Get": func(ctx context.Context, kv clientv3.KV) { kv.Get(ctx, "/root/k") },
		"Txn": func(ctx context.Context, kv clientv3.KV) {
			kv.Txn(ctx).If().Then(clientv3.OpTxn(nil, []clientv3.Op{clientv3.OpPut("/root/k", "")}, nil)).Commit()
		},
	} {
		c, err := clientv3.New(clientv3.Config{Context: NewContext(t.Context(), nil), Endpoints: []string{"unix://" + t.TempDir()}, Logger: zap.NewNop()})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		var found []string
		DetectPrefix(c, "/root/", func(prefix string) { found = append(found, prefix) })
		request(wait.CanceledContext(), namespace.NewKV(c.KV, "private/"))
		c.KV = tracingKV{KV: c.KV}
		request(wait.CanceledContext(), c)
		c.KV = tracingKV{KV: namespace.NewKV(c.KV, "shop/")}
		request(wait.CanceledContext(), c)
		request(wait.CanceledContext(), c)
		if !slices.Equal(found, []string{"shop/"}) {
			t.Errorf("%s: found %q", name, found)
		}
	}
}
