package listen

import (
	"io"
	"os"
	"runtime"
	"testing"
	"time"
)

// outside starts a range that neither ReservePorts nor a concurrent test run uses. Claims are only names, so these need
// not be valid ports.
var outside = 100_000 + 100*os.Getpid()

func TestClaimRange(t *testing.T) {
	release, ok := claimRange(outside, 10)
	if !ok {
		t.Fatal("cannot claim an unused range")
	}
	if _, ok := claimRange(outside+9, 3); ok {
		t.Error("a port was reserved twice")
	}
	if again, ok := claimRange(outside+10, 2); !ok {
		t.Error("a failed claim leaked ports")
	} else {
		again()
	}
	release()
	if again, ok := claimRange(outside, 10); !ok {
		t.Error("released ports are still claimed")
	} else {
		again()
	}
}

// A reservation survives the garbage collection of its release function.
func TestHoldOutlivesItsRelease(t *testing.T) {
	if _, ok := claimRange(outside+20, 1); !ok {
		t.Fatal("cannot claim an unused port")
	}
	t.Cleanup(func() {
		c, _ := claimed.LoadAndDelete(outside + 20)
		if c, ok := c.(io.Closer); ok {
			c.Close()
		}
	})
	for range 3 {
		runtime.GC() // finalizers run after it, on a goroutine of their own
	}
	time.Sleep(100 * time.Millisecond)
	if _, ok := claimRange(outside+20, 1); ok {
		t.Error("a port was reserved twice")
	}
}
