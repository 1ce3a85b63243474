package setting_test

import (
	"context"
	"fmt"
	"log"

	"github.com/quorate/quorate/recipes/setting"
)

func ExampleSetting_Update_counter() {
	ctx := context.Background()
	builds := setting.New(n, "build-number", 0)
	var next int
	_, err := builds.Update(ctx, func(v *int) error {
		*v++
		next = *v
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("build", next)
}
