package recipes_test

import (
	"context"
	"fmt"
	"log"
	"slices"
	"time"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

var sensors = []string{"s01", "s02", "s03", "s04", "s05", "s06", "s07", "s08", "s09", "s10", "s11", "s12"}

// registerPoller adds a machine to those that share the sensors.
func registerPoller(ctx context.Context, src recipes.Source, machine string) (*recipes.Registration, error) {
	return src.Recipes().Register(ctx, recipes.Instance{
		Service: "pollers", ID: machine, Addr: recipes.NoAddr, EvenShares: true,
	})
}

// pollSensors polls this machine's share of the sensors, until ctx is done.
func pollSensors(ctx context.Context, me *recipes.Registration, poll func(sensor string)) error {
	return me.RunAssigned(ctx, slices.Values(sensors), func(ctx context.Context, sensor string, h *recipes.Held) error {
		for {
			poll(sensor)
			select {
			case <-time.After(time.Minute):
			case <-ctx.Done(): // the sensor moves to another machine
				return context.Cause(ctx)
			}
		}
	})
}

func ExampleRegistration_RunAssigned() {
	ctx := context.Background()
	n, err := node.Start(ctx, node.Config{}) // a single node on a temporary directory
	if err != nil {
		log.Fatal(err)
	}
	defer n.Close()

	// Each registration stands for a machine.
	machines := []string{"box1", "box2", "box3"}
	pollers := map[string]*recipes.Registration{}
	for _, machine := range machines {
		if pollers[machine], err = registerPoller(ctx, n, machine); err != nil {
			log.Fatal(err)
		}
	}
	for _, machine := range machines {
		polled := make(chan string, len(sensors))
		go pollSensors(ctx, pollers[machine], func(sensor string) { polled <- sensor })
		share := []string{<-polled, <-polled, <-polled, <-polled}
		slices.Sort(share)
		fmt.Println(machine, "polls", share)
	}
	// Output:
	// box1 polls [s02 s04 s06 s10]
	// box2 polls [s01 s08 s09 s12]
	// box3 polls [s03 s05 s07 s11]
}
