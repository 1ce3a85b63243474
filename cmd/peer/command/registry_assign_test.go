package command_test

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/quorate/quorate/cmd/peer/command"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

// With even shares, the instance for a key depends on the other keys, so the command looks up who works on it.
func TestAssignNamesTheWorker(t *testing.T) {
	n := nodetest.New(t)
	keys := strings.Fields("s01 s02 s03 s04 s05 s06 s07 s08 s09 s10 s11 s12")
	var pollers []*recipes.Registration
	for _, id := range []string{"box1", "box2", "box3"} {
		me, err := n.Register(t.Context(), recipes.Instance{Service: "pollers", ID: id, Addr: recipes.NoAddr, EvenShares: true})
		if err != nil {
			t.Fatal(err)
		}
		pollers = append(pollers, me)
	}
	assign := func(key string) (code int, output string) {
		app, stdout, stderr := acme()
		code = command.Run(t.Context(), app, []string{"acme", "cluster", "registry", "assign", "pollers", key, "--socket", n.Socket()})
		return code, stdout.String() + stderr.String()
	}
	if code, output := assign("s01"); code != 3 {
		t.Errorf("before anybody works on the key: exit code %d: %s", code, output)
	}
	began := make(chan [2]string, len(keys))
	for _, me := range pollers {
		go me.RunAssigned(t.Context(), slices.Values(keys), func(ctx context.Context, key string, _ *recipes.Held) error {
			began <- [2]string{key, me.Instance().ID}
			<-ctx.Done()
			return nil
		})
	}
	for range keys {
		work := <-began
		if code, output := assign(work[0]); code != 0 || output != work[1]+"\n" {
			t.Errorf("%s runs on %s; exit code %d: %s", work[0], work[1], code, output)
		}
	}
}
