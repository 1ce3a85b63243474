package testenv_test

import (
	"testing"
	"time"

	"github.com/quorate/quorate/internal/testenv"
)

// A goroutine that ends later than goleak alone would wait for is no leak.
func TestFindWaits(t *testing.T) {
	go func() { time.Sleep(time.Second) }()
	if err := testenv.FindLeaks(); err != nil {
		t.Error(err)
	}
}
