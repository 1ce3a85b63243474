package setting_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/setting"
)

// Limits is the value of the setting. It is stored as JSON, so its fields must be exported.
type Limits struct{ RPS int }

// Validate rejects values that no machine can use.
func (l Limits) Validate() error {
	if l.RPS <= 0 {
		return errors.New("RPS is not positive")
	}
	return nil
}

func newLimits(src recipes.Source) *setting.Setting[Limits] {
	return setting.New(src, "limits", Limits{RPS: 100}) // the default
}

// startGateway applies each version of the setting until ctx is done, and reports the result.
func startGateway(ctx context.Context, src recipes.Source, machine string, maxRPS int) error {
	me, err := src.Recipes().Register(ctx, recipes.Instance{Service: "gateways", ID: machine, Addr: recipes.NoAddr})
	if err != nil {
		return err
	}
	go newLimits(src).Apply(ctx, me, func(ctx context.Context, v setting.Version[Limits]) error {
		if v.Value.RPS > maxRPS {
			return fmt.Errorf("the maximum is %d: %w", maxRPS, setting.ErrRefused)
		}
		return nil // a real gateway reconfigures its rate limiter here
	})
	return nil
}

// changeLimit stores a new version, and waits until all gateways use it or one refuses it.
func changeLimit(ctx context.Context, src recipes.Source, rps int) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	limits, gateways := newLimits(src), src.Recipes().Service("gateways")
	before, err := gateways.Info(ctx) // so that a gateway which the version kills is missed
	if err != nil {
		return err
	}
	version, err := limits.Set(ctx, Limits{RPS: rps})
	if err != nil {
		return err
	}
	return limits.SettledOn(ctx, gateways, version, len(before.Instances))
}

func Example() {
	ctx := context.Background()
	n, err := node.Start(ctx, node.Config{}) // a single node on a temporary directory
	if err != nil {
		log.Fatal(err)
	}
	defer n.Close()
	for machine, maxRPS := range map[string]int{"box1": 5000, "box2": 1000} {
		if err := startGateway(ctx, n, machine, maxRPS); err != nil {
			log.Fatal(err)
		}
	}

	fmt.Println("the default is", newLimits(n).Load().RPS)
	for _, rps := range []int{500, 2000} {
		if err := changeLimit(ctx, n, rps); err != nil {
			fmt.Println(err)
		} else {
			fmt.Println("all gateways use", rps)
		}
	}
	// Output:
	// the default is 100
	// all gateways use 500
	// version 2 of setting "limits" will not be applied everywhere: box2 rejects version 2: the maximum is 1000: value not acceptable; roll back, or set a value that all can use
}
