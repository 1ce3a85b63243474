package gossip_test

import (
	"testing"

	"go.uber.org/goleak"

	"github.com/quorate/quorate/internal/testenv"
)

func TestMain(m *testing.M) {
	testenv.Main(testenv.Parallel{M: m},
		// memberlist's Shutdown does not wait for the probe that is under way. It
		// waits for its time-out, the probe interval times how ill this node feels
		// (AwarenessMaxMultiplier): at most 4 s. It holds no socket then.
		goleak.IgnoreAnyFunction("github.com/hashicorp/memberlist.(*Memberlist).probeNode"),
	)
}
