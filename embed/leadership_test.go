package embed_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/quorate/quorate/embed"
)

// slowKV delays each put by a minute, unless it is cancelled.
type slowKV struct{ pb.KVClient }

func (s slowKV) Put(ctx context.Context, in *pb.PutRequest, o ...grpc.CallOption) (*pb.PutResponse, error) {
	select {
	case <-time.After(time.Minute):
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	return s.KVClient.Put(ctx, in, o...)
}

// The first election does not fail a write that started before it.
func TestWriteBeforeTheFirstLeader(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		m, err := embed.StartVirtual(t.Context(), embed.Config{Name: "v", Dir: dir})
		if err != nil {
			t.Fatal(err)
		}
		c := m.NewClient(embed.Seam{KV: func(kv pb.KVClient) pb.KVClient { return slowKV{kv} }})
		if _, err := c.Put(t.Context(), "k", "v"); err != nil {
			t.Error(err)
		}
		c.Close()
		if err := m.Stop(t.Context()); err != nil {
			t.Error(err)
		}
	})
}
