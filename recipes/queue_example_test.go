package recipes_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

// A Mail is what the examples' queue holds.
type Mail struct{ To, Text string }

func ExampleQueue_Enqueue() {
	ctx := context.Background()
	client, err := node.Dial(ctx, "") // in a program that embeds a node, use n.Recipes()
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close(ctx)

	mails := recipes.NewQueue[Mail](client, "mails")
	_, err = mails.Enqueue(ctx, Mail{"a@example.org", "hello"},
		recipes.ItemOptions{ID: "welcome/4711"}) // so it may be repeated
	if err != nil {
		log.Fatal(err)
	}
}

func ExampleQueue_Consume() {
	ctx := context.Background()
	client, err := node.Dial(ctx, "") // in a program that embeds a node, use n.Recipes()
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close(ctx)

	mails := recipes.NewQueue[Mail](client, "mails", recipes.QueueOptions{RecoverPanics: true, MaxDead: 1000})
	err = mails.Consume(ctx, 4, func(ctx context.Context, d *recipes.Delivery[Mail]) error {
		switch {
		case d.Value.To == "":
			return recipes.Reject("nobody to send it to")
		case time.Now().Hour() < 6:
			return recipes.RetryAfter(time.Hour)
		}
		fmt.Println("to", d.Value.To, "attempt", d.Attempt)
		return nil // sent
	})
	if !errors.Is(err, recipes.ErrClosed) {
		log.Print(err)
	}
}

// A reminder moves with its booking. A removed ID stays taken, so the ID has the booking's version in it. The new
// reminder comes first: a crash in between then loses none, and both steps may be repeated.
func ExampleQueue_Remove() {
	ctx := context.Background()
	client, err := node.Dial(ctx, "") // in a program that embeds a node, use n.Recipes()
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close(ctx)

	reminders := recipes.NewQueue[Mail](client, "reminders")
	_, err = reminders.Enqueue(ctx, Mail{"a@example.org", "see you at nine"}, recipes.ItemOptions{ID: "booking-7/v2", Delay: time.Hour})
	if err != nil {
		log.Fatal(err)
	}
	if err := reminders.Remove(ctx, "booking-7/v1"); err != nil && !errors.Is(err, recipes.ErrNoItem) {
		log.Print("the old reminder may be sent too: ", err)
	}
}

// What OnAck adds happens exactly once, however often the item was delivered.
func ExampleDelivery_OnAck() {
	ctx := context.Background()
	client, err := node.Dial(ctx, "") // in a program that embeds a node, use n.Recipes()
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close(ctx)

	orders := recipes.NewQueue[string](client, "orders")
	err = orders.Consume(ctx, 1, func(ctx context.Context, d *recipes.Delivery[string]) error {
		d.OnAck(clientv3.OpPut("shipped/"+d.Value, time.Now().Format(time.RFC3339)))
		return nil
	})
	log.Print(err)
}

func ExampleQueue_Receive() {
	ctx := context.Background()
	client, err := node.Dial(ctx, "") // in a program that embeds a node, use n.Recipes()
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close(ctx)

	mails := recipes.NewQueue[Mail](client, "mails")
	ds, err := mails.Receive(ctx, 10)
	if err != nil {
		log.Fatal(err)
	}
	for _, d := range ds {
		fmt.Println("to", d.Value.To)
		if err := d.Settle(nil); errors.Is(err, recipes.ErrLost) {
			log.Print("another may send it again: ", err)
		}
	}
}

// The day is summed up as soon as all three tills have reported, at the latest an hour
// after the first of them did.
func ExampleConditionQueue() {
	ctx := context.Background()
	n, err := node.Start(ctx, node.Config{}) // a single node on a temporary directory
	if err != nil {
		log.Fatal(err)
	}
	defer n.Close()
	client := n.Recipes()

	totals := recipes.NewConditionQueue[int](client, "totals", recipes.Condition{
		IDs: []string{"till 1", "till 2", "till 3"}, After: time.Hour,
	}, recipes.QueueOptions{Window: 2 * time.Minute}) // for a round every five minutes, or less often
	for till, total := range map[string]int{"till 1": 100, "till 2": 200, "till 3": 300} {
		if _, err := totals.Enqueue(ctx, total, recipes.ItemOptions{ID: till}); err != nil {
			log.Fatal(err)
		}
	}
	ds, err := totals.Receive(ctx, 3) // waits until the condition is met
	if err != nil {
		log.Fatal(err)
	}
	sum := 0
	for _, d := range ds {
		sum += d.Value
		if err := d.Settle(nil); err != nil {
			log.Print("another may count it again: ", err)
		}
	}
	fmt.Println("in all", sum)
	// Output:
	// in all 600
}
