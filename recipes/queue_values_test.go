package recipes_test

import (
	"errors"
	"reflect"
	"strings"
	"testing"

	"github.com/quorate/quorate/internal/values"
	"github.com/quorate/quorate/recipes"
)

// The types that NewQueue recommends preserve values that JSON would alter.
func TestQueueValuesRoundTrip(t *testing.T) {
	type file struct {
		Name  []byte
		Sizes map[string]int64
	}
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, _ := w.process(recipes.Options{})
		in := file{[]byte("caf\xe9.jpg"), map[string]int64{"order": 3889108265204450031}}
		files := recipes.NewQueue[file](c, "files")
		must(files.Enqueue(w.ctx, in))
		if out := collect(w, files, 1)[0].Value; !reflect.DeepEqual(out, in) {
			t.Errorf("%+v went in, %+v came out", in, out)
		}
		raw := recipes.NewQueue[[]byte](c, "raw")
		must(raw.Enqueue(w.ctx, []byte("\x00\xff")))
		if out := collect(w, raw, 1)[0].Value; string(out) != "\x00\xff" {
			t.Errorf("00 ff went in, % x came out", out)
		}
	})
}

// A list ends at its budget, and says how many items fit.
func TestQueueListBudget(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		q := recipes.NewQueue[string](w.any, "a")
		must(q.EnqueueAll(w.ctx, []string{"x", strings.Repeat("x", 1998), "x"}))
		must(q.Peek(values.WithBudget(w.ctx, 2006), 9))
		if _, err := q.Peek(values.WithBudget(w.ctx, 2005), 9); !errors.Is(err, recipes.ErrOption) || !strings.Contains(err.Error(), "at most 2") {
			t.Errorf("one byte too many: %v", err)
		}
	})
}
