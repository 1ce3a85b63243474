package node_test

import (
	"testing"

	"github.com/quorate/quorate/node/nodetest"
)

func TestEtcd(t *testing.T) { nodetest.VerifyEtcd(t) }
