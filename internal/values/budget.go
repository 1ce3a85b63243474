package values

import (
	"context"
	"math"
)

type budgetKey struct{}

// WithBudget bounds the bytes of the values that one call with the result may list. A node sets it for
// its callers over HTTP, since their lists take its memory and not theirs.
func WithBudget(ctx context.Context, bytes int) context.Context {
	return context.WithValue(ctx, budgetKey{}, bytes)
}

// Budget returns the bound that WithBudget has set, or else the largest int.
func Budget(ctx context.Context) int {
	if bytes, ok := ctx.Value(budgetKey{}).(int); ok {
		return bytes
	}
	return math.MaxInt
}
