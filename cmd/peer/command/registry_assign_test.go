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
	if _, err := n.Recipes().Register(t.Context(), recipes.Instance{Service: "pollers", Addr: recipes.NoAddr, EvenShares: true}); err != nil {
		t.Fatal(err)
	}
	app, stdout, stderr := acme()
	code := command.Run(t.Context(), app, []string{"acme", "cluster", "registry", "assign", "pollers", "s1", "--socket", n.Socket()})
	if code != 1 || stdout.String() != "" || !strings.Contains(stderr.String(), "registry show pollers") {
		t.Errorf("exit code %d: %s%s", code, stdout, stderr)
	}
}
