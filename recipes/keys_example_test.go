package recipes_test

import (
	"context"
	"fmt"
)

// Who subscribes is told first all there is, and then what became of it.
func ExampleKeys_Watch() {
	machines := map[string]string{}
	for changed, fresh := range client.Keys("/topics/app/").Watch(context.Background()) {
		for _, c := range changed {
			if c.Gone {
				delete(machines, c.Key)
			} else {
				machines[c.Key] = string(c.Value)
			}
		}
		if fresh.Err != nil {
			fmt.Println("perhaps out of date since", fresh.StaleSince, fresh.Err)
		}
		fmt.Println(len(machines), "machines")
	}
}

func ExampleKeys_Get() {
	levels := client.Keys("/config/level/") // reuse it: later reads are local
	if v, revision := levels.Get("/config/level/mail"); revision != 0 {
		fmt.Println("log level", string(v))
	}
}
