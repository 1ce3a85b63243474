package inprocess

import (
	"testing"

	"github.com/quorate/quorate/internal/testenv"
)

func TestMain(m *testing.M) { testenv.Main(testenv.Parallel{M: m}) }
