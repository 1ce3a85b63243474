package recipes_test

import (
	"testing"

	"github.com/quorate/quorate/internal/tableform"
	"github.com/quorate/quorate/recipes"
)

// A take-over is abandoned for the other side's data, which has no newer revision than the list, and no mark.
func TestListAcrossOlderData(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		must(w.m.Client().Put(w.ctx, tableform.ReplacedKey, ""))
		seats, runs := recipes.NewTable[string](w.any, "seats"), 0
		check(t, recipes.Transact(w.ctx, w.any, func(tx *recipes.Tx) error {
			_, err := seats.List(tx)
			seats.Put(tx, "7", "ann")
			if runs++; runs == 1 {
				must(w.m.Client().Delete(w.ctx, tableform.ReplacedKey))
			}
			return err
		}))
		if runs != 2 {
			t.Errorf("the function ran %d times, want 2", runs)
		}
	})
}
