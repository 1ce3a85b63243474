//go:build full && unix

package recipes_test

// docs/views.md prints the first function.

import (
	"context"
	"fmt"
	"os/exec"
	"slices"
	"sync"
	"testing"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/lockexec"
)

// runTunnels runs a child process for each tunnel, on exactly one machine.
func runTunnels(ctx context.Context, src recipes.Source, me *recipes.Registration, program string) error {
	type tunnel struct{ Peer string }
	run := func(ctx context.Context, row recipes.Row[tunnel], h *recipes.Held) error {
		exit, err := lockexec.Run(ctx, h, exec.Command(program, "--", row.Value.Peer))
		if err != nil {
			return err
		}
		return fmt.Errorf("%s exited with code %d", program, exit) // a failure, so it is restarted after a pause
	}
	return recipes.NewTable[tunnel](src, "tunnels").Reconcile(ctx, recipes.Reconciler[tunnel]{Among: me, Run: run})
}

func TestFailingChildShowsInStatus(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	n := nodetest.New(t)
	me := must(n.Register(t.Context(), recipes.Instance{Service: "gateways", Addr: recipes.NoAddr}))
	must(n.Etcd().Put(t.Context(), "tunnels/hq", `{"Peer":"nowhere"}`))
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	running.Go(func() { _ = runTunnels(ctx, n, me, "false") })
	awaitTrue(t, "key-failing", func() bool {
		return slices.ContainsFunc(n.Status().Problems, func(p node.Problem) bool { return p.Code == "key-failing" })
	})
}
