package recipes_test

import (
	"context"
	"fmt"
	"log"

	"github.com/quorate/quorate/recipes"
)

// A console publishes, and each named subscriber gets each message.
func ExampleNewTopic() {
	type Alert struct{ Text string }
	ctx, n := context.Background(), client
	push := func(a Alert) error { _, err := fmt.Println(a.Text); return err }

	alerts := recipes.NewTopic[Alert](n, "alerts")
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
	logs := recipes.NewTopic[string](client, "logs")
	for m, err := range logs.Follow(context.Background(), recipes.SubscribeOptions{Only: "web/+/errors"}) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(m.Path, m.Value)
	}
}
