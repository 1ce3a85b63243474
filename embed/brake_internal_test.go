package embed

import (
	"testing"
	"time"
)

// With up to five voters in all states, the brake tightens exactly if one lags and no majority keeps up.
func TestBrakeFollowsTheMajority(t *testing.T) {
	const brake = 16 * time.Millisecond
	var search func(others []pace, lag, keep int)
	search = func(others []pace, lag, keep int) {
		want := brake / 2
		if lag > 0 && 2*keep <= len(others)+1 {
			want = 4 * brake
		}
		if got := nextBrake(brake, time.Second, others); got != want {
			t.Errorf("%v: %v, want %v", others, got, want)
		}
		if len(others) < 4 {
			search(append(others, silent), lag, keep)
			search(append(others, lagging), lag+1, keep)
			search(append(others, keepsUp), lag, keep+1)
		}
	}
	search(nil, 0, 1)
}

func TestBrakeHasBothEnds(t *testing.T) {
	var brake time.Duration
	for range 10 {
		brake = nextBrake(brake, time.Second, []pace{lagging, lagging})
	}
	if brake != time.Second/4 {
		t.Errorf("the strongest brake is %v", brake)
	}
	for range 7 {
		brake = nextBrake(brake, time.Second, []pace{lagging, keepsUp})
	}
	if brake != 0 {
		t.Errorf("a brake of %v stays", brake)
	}
}
