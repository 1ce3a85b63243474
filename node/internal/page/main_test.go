package page_test

import (
	"testing"

	"github.com/quorate/quorate/internal/testenv"
)

func TestMain(m *testing.M) { testenv.Main(m) }
