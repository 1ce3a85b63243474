package recipes_test

import (
	"context"
	"fmt"
	"log"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

// A console publishes, and each named subscriber gets each message.
func ExampleNewTopic() {
	ctx := context.Background()
	client, err := node.Dial(ctx, "") // in a program that embeds a node, use n.Recipes()
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close(ctx)

	type Alert struct{ Text string }
	push := func(a Alert) error { _, err := fmt.Println(a.Text); return err }

	alerts := recipes.NewTopic[Alert](client, "alerts")
	go alerts.Subscribe(ctx, "push-7", func(ctx context.Context, m *recipes.Message[Alert]) error {
		return push(m.Value) // an error retries this message, and blocks later ones
	}, recipes.SubscribeOptions{RecoverPanics: true, RetryUndecodable: true})
	id, err := alerts.Publish(ctx, Alert{"the house is on fire"}, recipes.PublishOptions{Path: "home/kitchen"})
	if err == nil {
		err = alerts.Handled(ctx, id) // all named subscribers are done; else the error names those that are not
	}
	if err != nil {
		log.Fatal(err)
	}
}

// Without a name a reader gets what is published from now on.
func ExampleTopic_Follow() {
	ctx := context.Background()
	client, err := node.Dial(ctx, "") // in a program that embeds a node, use n.Recipes()
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close(ctx)

	logs := recipes.NewTopic[string](client, "logs")
	for m, err := range logs.Follow(ctx, recipes.SubscribeOptions{Only: "web/+/errors"}) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(m.Path, m.Value)
	}
}
