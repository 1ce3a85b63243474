package recipes_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/observe"
	"github.com/quorate/quorate/internal/wiring"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

// alertingProcess returns a process, and the meter that has its problems.
func alertingProcess(v *nodetest.VirtualNode) (*nodetest.Process, *observe.Meter) {
	m := new(observe.Meter)
	return v.Process("box", wiring.With(recipes.Options{}, wiring.Node{Meter: m})), m
}

// The device writes another field of its row during each call.
func TestAlwaysRefusedWriteIsAProblem(t *testing.T) {
	type device struct {
		Ready bool
		Seen  int
	}
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		p, m := alertingProcess(v)
		devices := recipes.NewTable[device](p, "devices")
		provision := func(ctx context.Context, row recipes.Row[device], _ *recipes.Held) error {
			time.Sleep(3 * time.Second)
			row.Value.Ready = true
			return recipes.Transact(ctx, p, func(tx *recipes.Tx) error { devices.Put(tx, row.Key, row.Value); return nil })
		}
		go devices.Reconcile(p.Context(), recipes.Reconciler[device]{Apply: provision})
		report := func(times int) {
			for i := range times {
				must(v.Server().Put(t.Context(), "devices/door", fmt.Sprintf(`{"Seen":%d}`, i)))
				v.Elapse(2 * time.Second)
			}
		}
		for range 3 {
			report(12)
			wantAlertsAfter(t, m, 0, "after 24 s of refusals", "")
			v.Elapse(10 * time.Second)
		}
		report(20)
		wantAlertsAfter(t, m, 0, "after 40 s of refusals", "key-failing")
		if why := m.Alerts()[0].Why; !strings.Contains(why, "a type without their fields") {
			t.Errorf("the problem says %q, and advises no narrower type", why)
		}
		wantAlertsAfter(t, m, 10*time.Second, "after a write", "")
	})
}
