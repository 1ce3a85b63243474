//go:build full

package recipes_test

import (
	"context"
	"fmt"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/observe"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

// These tests use export_test.go.

// After a sleep the deadline has passed, but no timer has fired yet. So Close is always the first to
// notice the loss.
func TestDelayClosedAfterASleep(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, _ := w.process(recipes.Options{})
		var slept atomic.Int64
		recipes.SetSlept(c, func() time.Duration { return time.Duration(slept.Load()) })
		must(c.Mutex("a", recipes.LockOptions{TTL: 4 * time.Second, Delay: time.Minute}).Lock(w.ctx))
		time.Sleep(10 * time.Millisecond) // the clock reuses its last reading for a moment
		slept.Store(int64(10 * time.Second))
		c.Close(w.ctx)
		if len(w.keys("a")) == 0 {
			t.Error("the lock was available immediately")
		}
	})
}

// A listing reads no message twice, equals Info whatever has changed, and forgets a removed topic.
func TestTopicsReadsOnlyNewMessages(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		ctx, tp, read := t.Context(), recipes.NewTopic[string](v, "t"), 0
		etcd := clientv3.NewCtxClient(ctx)
		etcd.KV = valueCounter{v.Server(), &read}
		lister := must(recipes.New(etcd))
		defer lister.Close(ctx)
		check := func(step string, rereads bool) {
			t.Helper()
			read = 0
			if got, want := must(lister.Topics(ctx)), must(tp.Info(ctx)); !reflect.DeepEqual(got, []recipes.TopicInfo{want}) || (read > 10_000) != rereads {
				t.Errorf("%s: read %d bytes for %+v, want %+v", step, read, got, want)
			}
		}
		fill := func() {
			for i := range 10 {
				putAged(v.Server(), "t", i, time.Duration(10-i)*time.Minute, fmt.Sprintf("%q", strings.Repeat("x", 10_000)))
			}
		}
		fill()
		check("at first", true)
		must(tp.Publish(ctx, "new"))
		check("after a publish", false)
		must(v.Server().Delete(ctx, "/quorate/v1/topic/t/log/m00000"))
		check("after a trim", false)
		must(0, tp.Remove(ctx))
		fill()
		check("in a new topic with the same keys", true)
		must(0, tp.Remove(ctx))
		if all := must(lister.Topics(ctx)); len(all) != 0 || lister.CountTopicOutlines() != 0 {
			t.Errorf("after the removal: %v, and %d outlines", all, lister.CountTopicOutlines())
		}
	})
}

func TestUndoneKeysClearADayAfterAllStopped(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		m := new(observe.Meter)
		go recipes.AlertWhileIdle(w.ctx, newPoller(w, m, "a").Registration, []string{"a"}, time.Now().Add(time.Minute-24*time.Hour))
		wantAlertsAfter(t, m, 55*time.Second, "within a day", undone)
		wantAlertsAfter(t, m, 10*time.Second, "after a day", "")
	})
}

// valueCounter counts the bytes of the values that Get returns.
type valueCounter struct {
	clientv3.KV
	bytes *int
}

func (k valueCounter) Get(ctx context.Context, key string, opts ...clientv3.OpOption) (*clientv3.GetResponse, error) {
	r, err := k.KV.Get(ctx, key, opts...)
	if err == nil {
		for _, kv := range r.Kvs {
			*k.bytes += len(kv.Value)
		}
	}
	return r, err
}
