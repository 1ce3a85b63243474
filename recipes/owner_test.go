package recipes_test

import (
	"strings"
	"testing"

	"github.com/quorate/quorate/recipes"
)

// A claim made on behalf of another process shows that process as its owner.
func TestOwner(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		c, _ := w.process(recipes.Options{Owner: "me"})
		must(c.Mutex("a", recipes.LockOptions{Owner: "it"}).Lock(w.ctx))
		must(c.Election("a", recipes.ElectionOptions{Owner: strings.Repeat("ä", 300)}).Campaign(w.ctx, ""))
		must(c.Mutex("b").Lock(w.ctx))
		a, b := must(c.Mutex("a").Info(w.ctx)), must(c.Mutex("b").Info(w.ctx))
		e := must(c.Election("a").Info(w.ctx))
		if a.Holders[0].Owner != "it" || b.Holders[0].Owner != "me" || e.Leader.Owner != strings.Repeat("ä", 127) {
			t.Errorf("owners are %q, %q and %q", a.Holders[0].Owner, b.Holders[0].Owner, e.Leader.Owner)
		}
	})
}
