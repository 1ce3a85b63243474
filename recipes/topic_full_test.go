package recipes_test

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

// Large messages leave a quarter of the database to others: publishers wait, and a lock can
// be taken at any moment.
func TestTopicFull(t *testing.T) {
	testenv.Long(t)
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	n := nodetest.New(t, node.Config{EtcdConfig: func(c *embed.EtcdConfig) { c.QuotaBackendBytes = 64 << 20 }})
	tp, text := recipes.NewTopic[string](n, "big", recipes.TopicOptions{Bytes: 64 << 20}), strings.Repeat("x", 64<<10)
	publishing, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	var pubs sync.WaitGroup
	defer pubs.Wait()
	for range 8 {
		pubs.Go(func() {
			for publishing.Err() == nil {
				short, cancel := context.WithTimeout(publishing, 300*time.Millisecond)
				_, err := tp.Publish(short, text)
				cancel()
				if (errors.Is(err, recipes.ErrFull) && strings.Contains(err.Error(), `"big" (`)) || (err != nil && !errors.Is(err, context.DeadlineExceeded)) {
					stop(err)
				}
				time.Sleep(10 * time.Millisecond)
			}
		})
	}
	for last := false; !last; time.Sleep(10 * time.Millisecond) {
		last = publishing.Err() != nil
		if err := n.Recipes().Mutex("beside").Do(ctx, func(context.Context, *recipes.Held) error { return nil }); err != nil {
			stop(err)
			t.Fatalf("a lock alongside the topic: %v", err)
		}
	}
	if err := context.Cause(publishing); !errors.Is(err, recipes.ErrFull) {
		t.Fatalf("publishers ended with: %v", err)
	}
	r := must(n.Etcd().Delete(ctx, "/quorate/v1/topic/big/log/m", clientv3.WithPrefix()))
	_, _ = n.Etcd().Compact(ctx, r.Header.Revision) // or the member does it a little later
	if _, err := tp.Publish(ctx, text); err != nil {
		t.Errorf("after space was freed: %v", err)
	}
}
