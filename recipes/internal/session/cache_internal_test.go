package session

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// A keyCount is the Contents of a cache that only counts its keys.
type keyCount struct{ n int }

func (k *keyCount) Replace(kvs []*mvccpb.KeyValue, _ bool) { k.n = len(kvs) }
func (k *keyCount) Apply([]*clientv3.Event) time.Duration  { return 0 }
func (k *keyCount) Inherit(n int)                          { k.n = n }
func (k *keyCount) Publish(s *State[int])                  { s.Data = k.n }

// A reader that has timed out gets the member's data when it arrives, and not only with the next error.
func TestLatePreloadIsPublished(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := New(clientv3.NewCtxClient(context.Background()), Hooks{})
		defer e.Close(func(clientv3.LeaseID) bool { return false })
		c := NewCache(&View{Engine: e}, "the keys", &keyCount{})
		if state := c.await(t.Context()); state.Data != 0 || state.Fresh.Err == nil {
			t.Fatalf("after the time-out: %+v", state)
		}
		c.Preload(make([]*mvccpb.KeyValue, 3), 7)
		if state := c.await(t.Context()); state.Data != 3 || state.Fresh.Err == nil {
			t.Errorf("got %+v, want 3 stale keys", state)
		}
	})
}
