package recipes

import (
	"context"

	"github.com/quorate/quorate/cluster-test/bench/figure"
)

// Services measures settings, copies of keys and schedules, on clusters like those
// of the recipes, beside the raw watches that people would otherwise use.
type Services struct{ Bench }

var serviceParts = []part{
	{"load", loads},
	{"change", changes},
	{"keys", keys},
	{"readers", readers},
	{"schedule", slots},
	{"applied", applied},
}

// Run measures all parts, or those that --only names.
func (s *Services) Run(ctx context.Context, say func(format string, args ...any)) ([]figure.Row, error) {
	return s.measureAll(ctx, say, serviceParts)
}
