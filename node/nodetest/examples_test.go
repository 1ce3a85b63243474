package nodetest_test

import (
	"testing"

	"github.com/quorate/quorate/internal/testenv"
)

// An example has no *testing.T, so these tests run the functions that the examples show.

func TestExampleOfNew(t *testing.T) { testLockExcludes(t) }

func TestExampleOfVirtual(t *testing.T) { testCutOffHolderStops(t) }

func TestExampleOfCluster(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	testLockFailsOver(t)
}
