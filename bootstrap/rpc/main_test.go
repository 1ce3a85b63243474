package rpc_test

import (
	"testing"
	"time"

	"github.com/quorate/quorate/internal/testenv"
)

const testTimeout = 2 * time.Minute

func TestMain(m *testing.M) { testenv.Main(testenv.Parallel{M: m}) }
