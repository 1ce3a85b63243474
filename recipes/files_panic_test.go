//go:build unix

package recipes_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

func TestFollowSurvivesPanic(t *testing.T) {
	t.Parallel()
	n := nodetest.New(t)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	check(t, putFirmware(ctx, n, "bad"))
	calls := 0
	err := n.Files("firmware").Follow(ctx, func(context.Context, recipes.FilesVersion) error {
		if calls++; calls == 1 {
			panic("no luck")
		}
		cancel()
		return nil
	})
	if calls != 2 || !errors.Is(err, context.Canceled) {
		t.Errorf("after %d calls: %v", calls, err)
	}
}
