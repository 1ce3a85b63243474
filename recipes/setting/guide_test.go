package setting_test

// docs/settings.md prints this test. Its program is in guide_program_test.go.

import (
	"errors"
	"testing"

	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes/setting"
)

func TestGatewayRefusesHighLimit(t *testing.T) {
	n := nodetest.New(t)
	if err := startGateway(t.Context(), n, "box1", 1000); err != nil {
		t.Fatal(err)
	}
	if err := changeLimit(t.Context(), n, 1000); err != nil {
		t.Error(err)
	}
	if err := changeLimit(t.Context(), n, 1001); !errors.Is(err, setting.ErrRefused) {
		t.Errorf("got %v, want ErrRefused", err)
	}
}
