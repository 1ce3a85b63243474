package recipes_test

import (
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/observe"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/setting"
)

// alertsAfter lets time pass, and then demands these codes, with spaces between.
func alertsAfter(t *testing.T, m *observe.Meter, d time.Duration, when, want string) {
	t.Helper()
	time.Sleep(d)
	var codes []string
	for _, p := range m.Alerts() {
		codes = append(codes, p.Code)
	}
	if strings.Join(codes, " ") != want {
		t.Fatalf("%s: the problems are %v, want %q", when, m.Alerts(), want)
	}
}

func TestAlertOfRefusedSetting(t *testing.T) {
	virtually(t, func(t *testing.T, w *world) {
		m := new(observe.Meter)
		c, _ := w.process(recipes.Options{Meter: m})
		person, _ := w.process(recipes.Options{})
		password := setting.New(c, "a/password", "")
		written := setting.New[any](person, "a/password", nil)
		refuse := func() {
			must(written.Set(w.ctx, 20261231))
			time.Sleep(time.Second)
			password.Load()
			alertsAfter(t, m, 3*time.Minute, "a number for a text", "setting-refused")
		}
		refuse()
		if err := written.MarkSecret(w.ctx, true); err != nil {
			t.Fatal(err)
		}
		alertsAfter(t, m, time.Second, "as a secret", "setting-refused")
		if why := m.Alerts()[0].Why; strings.Contains(why, "number") {
			t.Errorf("the cause may quote the secret: %s", why)
		}
		must(written.Set(w.ctx, "tulip"))
		alertsAfter(t, m, time.Second, "a version that the program has not read", "")
		refuse()
		c.Close(w.ctx)
		alertsAfter(t, m, 0, "after Close", "")
	})
}
