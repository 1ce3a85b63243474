package recipes_test

import (
	"context"
	"fmt"
	"log"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

// coordinate campaigns until ctx is done, and reports whenever this machine leads.
func coordinate(ctx context.Context, src recipes.Source, machine string, report chan<- string) error {
	election := src.Recipes().Election("coordinator")
	return election.Run(ctx, machine, func(ctx context.Context, l *recipes.Leadership) error {
		report <- machine + " leads"
		<-ctx.Done() // do the leader's work until this context is cancelled
		report <- machine + " steps down"
		return nil
	})
}

func ExampleElection() {
	ctx := context.Background()
	n, err := node.Start(ctx, node.Config{}) // a single node on a temporary directory
	if err != nil {
		log.Fatal(err)
	}
	defer n.Close()

	// Each goroutine stands for a machine.
	report := make(chan string, 4)
	box1, stopBox1 := context.WithCancel(ctx)
	go coordinate(box1, n, "box1", report)
	fmt.Println(<-report)
	go coordinate(ctx, n, "box2", report)

	// Any process can ask who leads.
	info, err := n.Election("coordinator").Info(ctx)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("the leader's value is", info.Leader.Value)

	stopBox1()
	fmt.Println(<-report)
	fmt.Println(<-report)
	// Output:
	// box1 leads
	// the leader's value is box1
	// box1 steps down
	// box2 leads
}
