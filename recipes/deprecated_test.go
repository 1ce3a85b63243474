package recipes_test

import (
	"errors"
	"runtime"
	"testing"
	"time"

	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

func TestFormerNamesStillWork(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		ctx, c := t.Context(), v.Recipes()
		if keys := c.Keys("app/"); keys.Turn() != keys.Generation() {
			t.Error("Keys.Turn differs from Generation")
		}
		if web := c.Service("web"); web.Turn() != web.Generation() {
			t.Error("Service.Turn differs from Generation")
		}
		want := recipes.ErrNoNode
		if runtime.GOOS == "windows" {
			want = errors.ErrUnsupported
		}
		if _, err := c.Files("site").Back(ctx); !errors.Is(err, want) {
			t.Errorf("Back without a node: %v", err)
		}

		held, err := c.Mutex("m").Lock(ctx)
		if err != nil {
			t.Fatal(err)
		}
		done, err := held.Busy()
		if err != nil {
			t.Fatal(err)
		}
		if _, err := held.MarkInUse(); err == nil {
			t.Error("Busy did not mark the lock")
		}
		time.AfterFunc(time.Second, done)
		if err := c.Rest(ctx); err != nil || held.Valid() {
			t.Errorf("Rest returned %v, and the lock is valid: %v", err, held.Valid())
		}
	})
}
