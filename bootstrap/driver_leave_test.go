package bootstrap_test

import (
	"context"
	"errors"
	"testing"
	"time"
)

// A request to leave is durable before the call returns.
func TestLeaveIsDurable(t *testing.T) {
	virtual(t, func(t *testing.T, w *fleet) {
		n := w.add(1, 1).start()
		w.until("it is a member", time.Second, formed(n))
		if err := n.driver.Leave(t.Context(), false); err != nil || !n.driver.State().Left {
			t.Errorf("left: %v, %v", n.driver.State().Left, err)
		}
		n.stop()
		n.start()
		if !n.driver.State().Left {
			t.Error("forgotten by the next start")
		}
		if err := n.driver.Rejoin(t.Context()); err != nil || n.driver.State().Left {
			t.Errorf("still left: %v, %v", n.driver.State().Left, err)
		}
		ended := n.driver
		n.stop()
		if err := ended.Leave(t.Context(), false); !errors.Is(err, context.Canceled) {
			t.Errorf("after the end: %v", err)
		}
	})
}
