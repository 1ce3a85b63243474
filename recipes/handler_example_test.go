package recipes_test

import (
	"context"
	"fmt"

	"github.com/quorate/quorate/recipes"
)

// A unit test can call a handler with a literal Delivery, if the handler uses only its fields and OnAck.
func ExampleDelivery() {
	ctx := context.Background()
	handle := func(ctx context.Context, d *recipes.Delivery[string]) error {
		ctx, cancel := context.WithCancel(ctx) // the context of Consume outlives the handler
		defer cancel()
		fmt.Println("mail to", d.Value)
		return ctx.Err()
	}

	d := &recipes.Delivery[string]{Item: recipes.Item[string]{Value: "ann", Attempt: 1}}
	err := handle(ctx, d)
	fmt.Println(err)
	// Output:
	// mail to ann
	// <nil>
}
