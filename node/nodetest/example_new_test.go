package nodetest_test

import (
	"errors"
	"testing"

	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
)

func testLockExcludes(t *testing.T) {
	n := nodetest.New(t) // closed when the test ends
	if _, err := n.Mutex("backup").Lock(t.Context()); err != nil {
		t.Fatal(err)
	}
	if _, err := n.Mutex("backup").TryLock(t.Context()); !errors.Is(err, recipes.ErrLocked) {
		t.Errorf("got %v, want ErrLocked", err)
	}
}

func ExampleNew() {
	// In your test file, name the function TestLockExcludes, so that go test runs it.
	_ = testLockExcludes
}
