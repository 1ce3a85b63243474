package leaktest_test

import (
	"testing"
	"time"

	"github.com/quorate/quorate/internal/leaktest"
)

// A goroutine that ends later than goleak alone would wait for is no leak.
func TestFindWaits(t *testing.T) {
	go func() { time.Sleep(time.Second) }()
	if err := leaktest.Find(); err != nil {
		t.Error(err)
	}
}
