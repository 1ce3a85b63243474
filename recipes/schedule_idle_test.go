package recipes_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/schedule"
)

func TestIdleScheduleReadsNothing(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, f := w.process(recipes.Options{})
		go schedule.Run(w.ctx, c, "nightly", schedule.Every(1000*time.Hour), func(context.Context, *schedule.Job) error { return nil })
		time.Sleep(time.Second)
		f.set(func(f *faults) {
			f.failing = func(key string) bool {
				if strings.Contains(key, "nightly") {
					t.Errorf("it reads %s", key)
				}
				return false
			}
		})
		time.Sleep(2 * time.Minute)
	})
}
