package nodetest_test

import (
	"runtime/debug"
	"testing"

	"go.uber.org/goleak"

	"github.com/quorate/quorate/internal/testenv"
)

func TestMain(m *testing.M) {
	debug.SetGCPercent(400) // a thousand servers come and go
	// memberlist's Shutdown does not wait for a probe in flight, which holds no socket and times out by itself.
	testenv.Main(testenv.Parallel{M: m}, goleak.IgnoreAnyFunction("github.com/hashicorp/memberlist.(*Memberlist).probeNode"))
}
