//go:build unix

package recipes_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node/nodetest"
)

// A watchedDevice reports when its machine looks at an image, which it does just before it waits for its turn.
type watchedDevice struct {
	demoDevice
	looked chan<- struct{}
}

func (d *watchedDevice) Running() string {
	select {
	case d.looked <- struct{}{}:
	default:
	}
	return d.image
}

// The guide's program on three machines: a bad image reaches only one, although the others wait with it when it is withdrawn.
func TestFirmwareRollout(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	const machines = 3
	c := nodetest.Cluster(t, machines)
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	installed := make(chan string, 100)
	want := func(image string, times int) {
		t.Helper()
		for range times {
			select {
			case got := <-installed:
				if got != image {
					t.Fatalf("a machine has installed %q, want %q", got, image)
				}
			case <-ctx.Done():
				t.Fatalf("too few machines have installed %q", image)
			}
		}
	}
	check(putFirmware(ctx, c.Node(0), "good"))
	check(putFirmware(ctx, c.Node(0), "bad"))
	for i := range machines {
		testenv.Eventually(t, time.Minute, "the machine has the bad image", func() bool {
			info, err := c.Node(i).Files("firmware").Info(ctx)
			return err == nil && info.Number == 2 && info.Dir != ""
		})
		looked := make(chan struct{}, 1)
		running.Go(func() { followFirmware(ctx, c.Node(i), &watchedDevice{demoDevice{"good", installed}, looked}) })
		<-looked
	}
	want("bad", 1)
	_, err := c.Node(0).Files("firmware").Rollback(ctx)
	check(err)
	want("good", 1)
	check(putFirmware(ctx, c.Node(0), "better"))
	want("better", machines)
}
