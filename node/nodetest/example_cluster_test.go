package nodetest_test

import (
	"testing"
	"time"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/node/nodetest"
)

func testLockFailsOver(t *testing.T) {
	machines := nodetest.Cluster(t, 3, node.Config{TTL: 2 * time.Second})
	first, err := machines.Node(0).Mutex("backup").Lock(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	machines.Kill(0) // as kill -9: the lock stays held until its lease expires

	second, err := machines.Node(1).Mutex("backup").Lock(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if second.Fence() <= first.Fence() {
		t.Errorf("fencing token %d came after %d", second.Fence(), first.Fence())
	}
}

func ExampleCluster() {
	// In your test file, name the function TestLockFailsOver, so that go test runs it.
	_ = testLockFailsOver
}
