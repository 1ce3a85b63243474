package gossip_test

import (
	"testing"

	"go.uber.org/goleak"

	"github.com/quorate/quorate/internal/testenv"
)

func TestMain(m *testing.M) {
	testenv.Main(testenv.Parallel{M: m},
		// memberlist's Shutdown does not wait for an in-flight probe. The probe holds no socket and times out within 4s
		// (the probe interval times AwarenessMaxMultiplier).
		goleak.IgnoreAnyFunction("github.com/hashicorp/memberlist.(*Memberlist).probeNode"),
	)
}
