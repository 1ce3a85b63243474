// Push-console sends messages to all devices, through the push workers that they are connected to.
// The console publishes each message in a topic. Each worker subscribes under its name, and reports
// its progress. The console shows that until all have done their part.
//
//	go run ./cmd/peer dev --nodes 3             # paste its export line into more terminals
//	go run ./examples/push-console -worker w1   # start several, kill one, and start it again
//	go run ./examples/push-console "The house is on fire"
//	go run ./examples/push-console "False alarm"
//
// The console waits for a worker that is down. If that one will not come back:
//
//	go run ./cmd/peer topic forget push w1
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"log/slog"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

const (
	devices = 20 // that are connected to each worker
	ttl     = 3 * time.Second
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	worker := flag.String("worker", "", "be the worker with this `name`")
	flag.Parse()
	if err := run(ctx, *worker, strings.Join(flag.Args(), " ")); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, worker, text string) error {
	if (worker == "") == (text == "") {
		return errors.New("give either -worker NAME or a message")
	}
	c, err := node.Dial(ctx, "", recipes.Options{Drain: 5 * time.Second, Logger: slog.Default()}) // after SIGTERM, running handlers may finish
	if err != nil {
		return err
	}
	defer c.Close(context.Background())
	topic := recipes.NewTopic[string](c, "push")
	if text != "" {
		return send(ctx, c, topic, text)
	}
	if err := work(ctx, c, topic, worker); ctx.Err() == nil {
		return err
	}
	return nil // shutting down
}

// send publishes a message, and shows the workers' progress until each has forwarded it.
func send(ctx context.Context, c *recipes.Client, topic *recipes.Topic[string], text string) error {
	publishCtx, cancel := context.WithTimeout(ctx, 30*time.Second) // without quorum it would block
	defer cancel()
	before, err := topic.Info(publishCtx)
	if err != nil {
		return err
	}
	id, err := topic.Publish(publishCtx, text)
	if err != nil {
		return err
	}
	fmt.Println("published")
	watchCtx, stopWatch := context.WithCancel(ctx)
	done := make(chan error, 1)
	go func() {
		done <- topic.Handled(ctx, id)
		stopWatch()
	}()
	for live := range c.Service("push-workers").Watch(watchCtx) {
		fmt.Println(len(live), "workers run")
		for _, w := range live {
			fmt.Println("  ", w.Metadata["name"], w.Metadata["progress"])
		}
		for _, s := range before.Subscribers {
			if !slices.ContainsFunc(live, func(w recipes.Instance) bool { return w.Metadata["name"] == s.Name }) {
				fmt.Println("  ", s.Name, "is down")
			}
		}
	}
	if err := <-done; err != nil {
		return err
	}
	after, err := topic.Info(ctx)
	if err != nil {
		return err
	}
	for _, s := range after.Subscribers { // a worker that was down for too long has missed the message
		i := slices.IndexFunc(before.Subscribers, func(b recipes.TopicSubscriber) bool { return b.Name == s.Name })
		if i >= 0 && s.Missed > before.Subscribers[i].Missed {
			return fmt.Errorf("%s has missed messages, perhaps this one", s.Name)
		}
	}
	fmt.Println("all workers are done")
	return nil
}

// work sends each message to this worker's devices. After a crash it resumes with the unfinished message, which the
// devices deduplicate by its number.
func work(ctx context.Context, c *recipes.Client, topic *recipes.Topic[string], name string) error {
	me, err := c.Register(ctx, recipes.Instance{Service: "push-workers", ID: c.Owner(), Addr: recipes.NoAddr, Metadata: map[string]string{"name": name}},
		recipes.RegisterOptions{TTL: ttl})
	if err != nil {
		return err
	}
	o := recipes.SubscribeOptions{TTL: ttl, RecoverPanics: true, RetryUndecodable: true, Since: time.Now().Add(-time.Minute)} // a new worker skips old messages
	return topic.Subscribe(ctx, name, func(ctx context.Context, m *recipes.Message[string]) error {
		log.Printf("message %d: %s", m.Number, m.Value)
		for i := range devices {
			select {
			case <-time.After(100 * time.Millisecond): // sending it to device i
			case <-ctx.Done():
				return ctx.Err()
			}
			me.SetMetadata("progress", fmt.Sprintf("message %d sent to %d of %d", m.Number, i+1, devices))
		}
		return nil
	}, o)
}
