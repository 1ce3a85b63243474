package recipes_test

import (
	"context"
	"fmt"
	"log"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

// An Alarm is a message. It is stored as JSON, so its fields must be exported.
type Alarm struct{ Text string }

// forwardAlarms runs the named subscriber until ctx is done. It handles the alarms whose path matches only.
func forwardAlarms(ctx context.Context, src recipes.Source, subscriber, only string, to chan<- string) error {
	alarms := recipes.NewTopic[Alarm](src, "alarms")
	return alarms.Subscribe(ctx, subscriber, func(ctx context.Context, m *recipes.Message[Alarm]) error {
		select {
		case to <- m.Value.Text:
			return nil
		case <-ctx.Done():
			return context.Cause(ctx) // the message is delivered again
		}
	}, recipes.SubscribeOptions{Only: only, RecoverPanics: true, RetryUndecodable: true})
}

func ExampleTopic() {
	ctx := context.Background()
	n, err := node.Start(ctx, node.Config{}) // a single node on a temporary directory
	if err != nil {
		log.Fatal(err)
	}
	defer n.Close()

	// Each goroutine stands for a machine.
	archive, pager := make(chan string), make(chan string)
	go forwardAlarms(ctx, n, "archive", "", archive)
	go forwardAlarms(ctx, n, "pager", "home/", pager)

	alarms := recipes.NewTopic[Alarm](n, "alarms")
	publish := func(path, text string) {
		if _, err := alarms.Publish(ctx, Alarm{text}, recipes.PublishOptions{Path: path}); err != nil {
			log.Fatal(err)
		}
	}
	publish("home/kitchen", "smoke")
	publish("office/door", "intruder")
	publish("home/cellar", "water")

	fmt.Println("archive:", <-archive, <-archive, <-archive)
	fmt.Println("pager:", <-pager, <-pager)
	// Output:
	// archive: smoke intruder water
	// pager: smoke water
}
