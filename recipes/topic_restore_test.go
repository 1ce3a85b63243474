package recipes_test

import (
	"context"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

// A restore waits for a subscriber's lock as for any other. Then the subscriber continues from its position in the
// snapshot, and a follower gets the new messages.
func TestTopicRestore(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	n := nodetest.New(t, node.Config{TTL: 2 * time.Second})
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	tp := recipes.NewTopic[string](n, "t")
	publishAll(tp, "kept")
	saved := must(n.SaveSnapshot(ctx))
	follower := tp.Follow(ctx)

	handled, ended := make(chan *textMessage, 100), make(chan error)
	go func() {
		ended <- tp.Subscribe(ctx, "s", func(_ context.Context, m *textMessage) error { handled <- m; return nil },
			recipes.SubscribeOptions{TTL: 3 * time.Second})
	}()
	defer func() { cancel(); <-ended }()
	await := func(value string) *textMessage {
		for {
			select {
			case m := <-handled:
				if m.Value == value {
					return m
				}
			case <-ctx.Done():
				t.Fatalf("%q has not come", value)
			}
		}
	}
	publishAll(tp, "gone")
	before := await("gone")
	if plan := must(n.Restore(ctx, saved.Name)); plan.Wait != 3*time.Second {
		t.Errorf("the restore waited %v", plan.Wait)
	}
	publishAll(tp, "new")
	if after := await("new"); after.Number != 2 || after.ID <= before.ID || after.Fence() <= before.Fence() {
		t.Errorf("%+v came after %+v", after, before)
	}
	for m, err := range follower {
		if must(m, err).Value == "new" {
			break
		}
	}
}
