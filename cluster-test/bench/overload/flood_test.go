package overload

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/quorate/quorate/recipes"
)

// Only a quick refusal that is sure to have had no effect counts as refused.
func TestCount(t *testing.T) {
	for _, c := range []struct {
		err  error
		took time.Duration
		want tally
	}{
		{nil, deadline, tally{Good: 1}},
		{recipes.ErrBusy, 0, tally{Refused: 1}},
		{recipes.ErrBusy, deadline, tally{Failed: 1}},
		{errors.Join(recipes.ErrBusy, recipes.ErrUnknownOutcome), 0, tally{Failed: 1}},
		{errors.Join(context.DeadlineExceeded, recipes.ErrNoQuorum), 0, tally{Failed: 1, Majority: 1}},
	} {
		var got tally
		got.count(c.err, c.took)
		if got != c.want {
			t.Errorf("%v after %v: %+v, want %+v", c.err, c.took, got, c.want)
		}
	}
}
