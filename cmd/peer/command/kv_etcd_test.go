package command

import (
	"context"
	"fmt"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// busyKV is a store to which others write between any two pages.
type busyKV struct {
	clientv3.KV
	now  int64
	read []int64
}

func (b *busyKV) Get(_ context.Context, key string, opts ...clientv3.OpOption) (*clientv3.GetResponse, error) {
	rev := clientv3.OpGet(key, opts...).Rev()
	b.now++
	if rev == 0 {
		rev = b.now
	}
	b.read = append(b.read, rev)
	return &clientv3.GetResponse{
		Header: &pb.ResponseHeader{Revision: b.now},
		Kvs:    []*mvccpb.KeyValue{{Key: fmt.Append(nil, len(b.read))}},
		More:   len(b.read) < 5,
	}, nil
}

// All pages of a list are read at one revision, despite concurrent writes.
func TestPagesOfOneRevision(t *testing.T) {
	for _, keysOnly := range []bool{false, true} {
		kv := &busyKV{now: 7}
		for _, err := range readPages(t.Context(), kv, "", keysOnly) {
			if err != nil {
				t.Fatal(err)
			}
		}
		if want := []int64{8, 8, 8, 8, 8}; !slices.Equal(kv.read, want) {
			t.Errorf("keys only %v: read at revisions %v, want %v", keysOnly, kv.read, want)
		}
	}
}
