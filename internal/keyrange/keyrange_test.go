//go:build full

package keyrange_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/quorate/quorate/internal/keyrange"
	"github.com/quorate/quorate/node/nodetest"
)

// countingKV sums up the keys that etcd has counted for each Get, and fails the first streams.
type countingKV struct {
	clientv3.KV
	counted  int64
	failures []codes.Code
}

func (kv *countingKV) Get(ctx context.Context, key string, opts ...clientv3.OpOption) (*clientv3.GetResponse, error) {
	r, err := kv.KV.Get(ctx, key, opts...)
	if err == nil {
		kv.counted += r.Count
	}
	return r, err
}

func (kv *countingKV) GetStream(ctx context.Context, key string, opts ...clientv3.OpOption) (clientv3.GetStreamChan, error) {
	if len(kv.failures) == 0 {
		return kv.KV.GetStream(ctx, key, opts...)
	}
	err := status.Error(kv.failures[0], "injected")
	kv.failures = kv.failures[1:]
	return nil, err
}

// Large values follow small ones, and others write between any two pages.
func TestValues(t *testing.T) {
	const small, large = 500, 60
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		put := func(i int, value string) {
			if _, err := v.Server().Put(t.Context(), fmt.Sprintf("a/%03d", i), value); err != nil {
				t.Fatal(err)
			}
		}
		for i := range small + large {
			put(i, strings.Repeat("x", i/small*200_000))
		}
		rev, err := keyrange.Revision(t.Context(), v.Server(), "a/")
		if err != nil {
			t.Fatal(err)
		}
		for _, failures := range [][]codes.Code{nil, {codes.Unavailable}, {codes.Unimplemented}} {
			kv := &countingKV{KV: v.Server(), failures: failures}
			read, lastPage, smallPages := 0, 0, 0
			err := keyrange.Values(t.Context(), kv, "a/", "a0", rev, func(page []*mvccpb.KeyValue) bool {
				for _, kv := range page {
					if string(kv.Key) != fmt.Sprintf("a/%03d", read) || len(kv.Value) != read/small*200_000 {
						t.Fatalf("%v: key %d is %s, with %d bytes", failures, read, kv.Key, len(kv.Value))
					}
					read++
				}
				if len(page) > 128 || (read-len(page)-lastPage >= small && len(page) > 10) {
					t.Errorf("%v: a page of %d values ends at %d", failures, len(page), read)
				}
				if lastPage = len(page); read <= small {
					smallPages++
				}
				put(read, "changed")
				return true
			})
			if smallPages > 12 { // over a slow link, round trips decide the duration
				t.Errorf("%v: %d small values took %d pages", failures, small, smallPages)
			}
			if err != nil || read != small+large || kv.counted > 2*(small+large) {
				t.Errorf("%v: read %d keys, and etcd counted %d: %v", failures, read, kv.counted, err)
			}
		}
	})
}

// A caller that needs one page must not pay for thousands of keys on a server without RangeStream.
func TestStreamBeginsWithSmallPage(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		for i := range 300 {
			if _, err := v.Server().Put(t.Context(), fmt.Sprintf("a/%03d", i), ""); err != nil {
				t.Fatal(err)
			}
		}
		var pages []int
		kv := &countingKV{KV: v.Server(), failures: []codes.Code{codes.Unimplemented}}
		err := keyrange.Stream(t.Context(), kv, "a/", "a0", func(page []*mvccpb.KeyValue) bool {
			pages = append(pages, len(page))
			return true
		})
		if err != nil || fmt.Sprint(pages) != "[128 172]" {
			t.Errorf("got pages of %v keys, and %v", pages, err)
		}
	})
}

// A slowKV takes 20 ms for each key.
type slowKV struct{ clientv3.KV }

func (kv slowKV) Get(ctx context.Context, key string, opts ...clientv3.OpOption) (*clientv3.GetResponse, error) {
	r, err := kv.KV.Get(ctx, key, opts...)
	if err == nil {
		time.Sleep(time.Duration(len(r.Kvs)) * 20 * time.Millisecond)
	}
	return r, err
}

func TestPagesStaySmallOnSlowLink(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		for i := range 300 {
			if _, err := v.Server().Put(t.Context(), fmt.Sprintf("a/%03d", i), ""); err != nil {
				t.Fatal(err)
			}
		}
		var pages []int
		kv := &countingKV{KV: slowKV{v.Server()}, failures: []codes.Code{codes.Unimplemented}}
		err := keyrange.Stream(t.Context(), kv, "a/", "a0", func(page []*mvccpb.KeyValue) bool {
			pages = append(pages, len(page))
			return true
		})
		if err != nil || fmt.Sprint(pages) != "[128 128 44]" {
			t.Errorf("got pages of %v keys, and %v", pages, err)
		}
	})
}
