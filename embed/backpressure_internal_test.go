package embed

import (
	"testing"
	"time"
)

// With up to five voters in all states, the delay rises exactly if one lags and no majority keeps up.
func TestWriteDelayFollowsMajority(t *testing.T) {
	const delay = 16 * time.Millisecond
	var search func(others []applyState, lag, keep int)
	search = func(others []applyState, lag, keep int) {
		want := delay / 2
		if lag > 0 && 2*keep <= len(others)+1 {
			want = 4 * delay
		}
		if got := nextWriteDelay(delay, time.Second, others); got != want {
			t.Errorf("%v: %v, want %v", others, got, want)
		}
		if len(others) < 4 {
			search(append(others, voterUnreachable), lag, keep)
			search(append(others, voterLagging), lag+1, keep)
			search(append(others, voterCaughtUp), lag, keep+1)
		}
	}
	search(nil, 0, 1)
}

func TestWriteDelayIsBounded(t *testing.T) {
	var delay time.Duration
	for range 10 {
		delay = nextWriteDelay(delay, time.Second, []applyState{voterLagging, voterLagging})
	}
	if delay != time.Second/4 {
		t.Errorf("the maximum delay is %v", delay)
	}
	for range 7 {
		delay = nextWriteDelay(delay, time.Second, []applyState{voterLagging, voterCaughtUp})
	}
	if delay != 0 {
		t.Errorf("the delay is still %v, want 0", delay)
	}
}
