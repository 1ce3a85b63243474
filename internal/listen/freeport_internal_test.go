package listen

import (
	"io"
	"os"
	"runtime"
	"testing"
	"time"
)

// outside are ports that ReservePorts never gives out, nor another run of these tests holds:
// names are all that is needed here.
var outside = 100_000 + 100*os.Getpid()

func TestClaimRange(t *testing.T) {
	release, ok := claimRange(outside, 10)
	if !ok {
		t.Fatal("nobody asked for them")
	}
	if _, ok := claimRange(outside+9, 3); ok {
		t.Error("a port was given out twice")
	}
	if again, ok := claimRange(outside+10, 2); !ok {
		t.Error("a hold that failed kept ports")
	} else {
		again()
	}
	release()
	if again, ok := claimRange(outside, 10); !ok {
		t.Error("what was given back is still held")
	} else {
		again()
	}
}

// A reservation survives the garbage collection of its release function.
func TestHoldOutlivesItsRelease(t *testing.T) {
	if _, ok := claimRange(outside+20, 1); !ok {
		t.Fatal("nobody asked for it")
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
		t.Error("a port was given out twice")
	}
}
