package setting_test

import (
	"context"
	"fmt"
	"log"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes/setting"
)

func ExampleSetting_Update_counter() {
	ctx := context.Background()
	n, err := node.Start(ctx, node.Config{}) // a single node on a temporary directory
	if err != nil {
		log.Fatal(err)
	}
	defer n.Close()

	builds := setting.New(n, "build-number", 0)
	var next int
	_, err = builds.Update(ctx, func(v *int) error {
		*v++
		next = *v
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("build", next)
	// Output: build 1
}
