package nodetest_test

import (
	"testing"
	"time"

	"github.com/quorate/quorate/node/nodetest"
)

func testCutOffHolderStops(t *testing.T) {
	nodetest.Virtual(t, 3, func(t *testing.T, v *nodetest.VirtualNode) { // runs once for each of three seeds
		box1, box2 := v.Process("box1"), v.Process("box2")
		first, err := box1.Recipes().Mutex("backup").Lock(box1.Context())
		if err != nil {
			t.Fatal(err)
		}
		box1.LoseLeader(time.Hour) // box1 is cut off from the cluster

		// This call waits for ten seconds of virtual time, which pass at once.
		if _, err := box2.Recipes().Mutex("backup").Lock(box2.Context()); err != nil {
			t.Fatal(err)
		}
		if first.Valid() {
			t.Error("the lock has two holders")
		}
	})
}

func ExampleVirtual() {
	// In your test file, name the function TestCutOffHolderStops, so that go test runs it.
	_ = testCutOffHolderStops
}
