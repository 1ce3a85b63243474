package core

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/internal/problem"
)

func TestWaitForAddressIsReported(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var reason string
	ctx = problem.OnWait(ctx, func(p problem.Problem) { reason = p.What; cancel() })
	_, err := newUnstartedCore(t).chooseAddress(ctx, bootstrap.OwnAddr{Explicit: "absent0"}, bootstrap.Search{}, "")
	if !errors.Is(err, context.Canceled) || !strings.Contains(reason, "absent0") {
		t.Errorf("it reports %q, and returns %v", reason, err)
	}
}
