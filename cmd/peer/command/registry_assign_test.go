package command_test

import (
	"strings"
	"testing"

	"github.com/quorate/quorate/cmd/peer/command"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

// With even shares, the instance for a key depends on the other keys, which the command does not know.
func TestAssignRefusesEvenShares(t *testing.T) {
	n := nodetest.New(t)
	for _, step := range []struct{ even, refused bool }{
		{true, false}, // a single instance has all keys
		{true, true},
		{false, false}, // as during a rolling deploy, the option has no effect
	} {
		if _, err := n.Recipes().Register(t.Context(), recipes.Instance{Service: "pollers", Addr: recipes.NoAddr, EvenShares: step.even}); err != nil {
			t.Fatal(err)
		}
		for _, key := range []string{"s1", "s2", "s3", "s4"} {
			app, stdout, stderr := acme()
			code := command.Run(t.Context(), app, []string{"acme", "cluster", "registry", "assign", "pollers", key, "--socket", n.Socket()})
			refused := code == 1 && stdout.String() == "" && strings.Contains(stderr.String(), "registry show pollers")
			if refused != step.refused || (code == 0) == step.refused {
				t.Errorf("%+v: exit code %d: %s%s", step, code, stdout, stderr)
			}
		}
	}
}
