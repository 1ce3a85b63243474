package memberdir

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

// Throttled work yields nearly all of the time to writers, and runs at full speed without them.
func TestThrottle(t *testing.T) {
	const step, steps = 2 * time.Millisecond, 100
	measure := func(t *testing.T, each uint64, hurry func() bool) (took time.Duration) {
		synctest.Test(t, func(t *testing.T) {
			var writes uint64
			began := time.Now()
			p := &throttle{ctx: t.Context(), writes: func() uint64 { writes += each; return writes }, burstStart: began, Urgent: hurry}
			for range steps {
				time.Sleep(step)
				if err := p.yield(); err != nil {
					t.Fatal(err)
				}
			}
			took = time.Since(began)
		})
		return took
	}
	const work = steps * step
	if took := measure(t, 0, nil); took != work {
		t.Errorf("without writes it took %v, want %v", took, work)
	}
	if took := measure(t, 1, nil); took < 15*work || took > 20*work {
		t.Errorf("with concurrent writes it took %v, want about 17 times %v", took, work)
	}
	if took := measure(t, 1, func() bool { return true }); took != work {
		t.Errorf("in a hurry it took %v, want %v", took, work)
	}
}

func TestThrottleCanceled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cause := errors.New("over")
		ctx, cancel := context.WithCancelCause(t.Context())
		began := time.Now()
		p := &throttle{ctx: ctx, writes: func() uint64 { return 1 }, burstStart: began}
		time.Sleep(time.Hour) // a disk that hangs
		time.AfterFunc(time.Millisecond, func() { cancel(cause) })
		if err := p.yield(); !errors.Is(err, cause) || time.Since(began) != time.Hour+time.Millisecond {
			t.Errorf("%v after %v", err, time.Since(began))
		}
	})
}
