package setting_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/setting"
)

// A call on a closed client says so, and does not wait for a cluster that it cannot reach.
func TestListOfAClosedClient(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		p := v.Process("ended")
		p.Crash()
		p.Recipes().Close(ctx)
		if _, err := setting.List(ctx, p, ""); !errors.Is(err, recipes.ErrClosed) || ctx.Err() != nil {
			t.Errorf("List: %v; its context: %v", err, ctx.Err())
		}
	})
}
