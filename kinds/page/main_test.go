package page_test

import (
	"testing"

	"github.com/quorate/quorate/internal/leaktest"
)

func TestMain(m *testing.M) { leaktest.Main(m) }
