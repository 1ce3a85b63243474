package setting_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/setting"
)

func ExampleSetting_Rollback() {
	ctx := context.Background()
	n, err := node.Start(ctx, node.Config{}) // a single node on a temporary directory
	if err != nil {
		log.Fatal(err)
	}
	defer n.Close()

	limits := setting.New(n, "limits", Limits{RPS: 100}) // the default
	fmt.Println("at most", limits.Load().RPS, "requests a second")

	version, err := limits.Update(ctx, func(l *Limits) error { l.RPS *= 2; return nil })
	if err != nil {
		log.Fatal(err)
	}
	if _, err := limits.Rollback(ctx, version-1); err != nil {
		log.Fatal(err)
	}
}

func ExampleSetting_Watch() {
	ctx := context.Background()
	n, err := node.Start(ctx, node.Config{}) // a single node on a temporary directory
	if err != nil {
		log.Fatal(err)
	}
	defer n.Close()

	limits := setting.New(n, "limits", Limits{RPS: 100})
	for cur, err := range limits.Watch(ctx) {
		if err != nil {
			log.Print(err) // the last good value stays
			continue
		}
		fmt.Println("version", cur.Number, "by", cur.By, "allows", cur.Value.RPS)
	}
}

// An agent applies each version, and says so in its registration.
func ExampleSetting_Apply() {
	ctx := context.Background()
	n, err := node.Start(ctx, node.Config{}) // a single node on a temporary directory
	if err != nil {
		log.Fatal(err)
	}
	defer n.Close()

	me, err := n.Register(ctx, recipes.Instance{Service: "gateways", ID: "box1", Addr: recipes.NoAddr})
	if err != nil {
		log.Fatal(err)
	}
	err = setting.New(n, "limits", Limits{RPS: 100}).Apply(ctx, me, func(ctx context.Context, v setting.Version[Limits]) error {
		if v.Deleted {
			return nil // this gateway goes on with what it has
		}
		if v.Value.RPS > 10_000 {
			return fmt.Errorf("this box cannot do %d requests a second: %w", v.Value.RPS, setting.ErrRefused)
		}
		return reload(ctx, v.Value) // after an error it is called again
	})
	log.Fatal(err)
}

func reload(context.Context, Limits) error { return nil }

// The controller waits until all agents have a version, and takes it back if one refuses it, or
// does not have it in time.
func ExampleSetting_Settled() {
	ctx := context.Background()
	n, err := node.Start(ctx, node.Config{}) // a single node on a temporary directory
	if err != nil {
		log.Fatal(err)
	}
	defer n.Close()

	limits := setting.New(n, "limits", Limits{RPS: 100})
	version, err := limits.Set(ctx, Limits{RPS: 20_000})
	if err != nil {
		log.Fatal(err)
	}
	bound, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	if err := limits.Settled(bound, n.Service("gateways"), version); err != nil {
		log.Print(err) // such as: …: box7 refuses version 17: this box cannot do 20000 requests a second
		if _, err := limits.Rollback(ctx, version-1); err != nil {
			log.Fatal(err)
		}
	}
}
