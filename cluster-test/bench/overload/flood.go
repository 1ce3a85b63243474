package overload

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/recipes"
)

const (
	deadline = 2 * time.Second // of each call
	atOnce   = deadline * 6 / 10
	mostOpen = 50_000 // calls under way; beyond that the bench would measure its own goroutines
)

// A flood is one program's calls for some time.
type flood struct {
	Kind  int     // in kinds
	Rate  float64 // calls begun in a second, whether or not earlier ones have ended; 0: the kind's callers, each in a loop
	Lasts time.Duration
}

// A tally says how the calls of a flood ended.
type tally struct {
	Good     int64
	Refused  int64 // as busy, without effect, and well before the deadline
	Failed   int64 // in any other way
	Majority int64 // of all that failed, those that blamed a missing majority
	Took     time.Duration
}

func (t tally) offered() int64 { return t.Good + t.Refused + t.Failed }
func (t tally) rate() float64  { return float64(t.Good) / t.Took.Seconds() }

// count notes the end of a call that took so long.
func (t *tally) count(err error, took time.Duration) {
	busy := errors.Is(err, recipes.ErrBusy)
	switch {
	case err == nil:
		t.Good++
	case busy && took < atOnce && !errors.Is(err, recipes.ErrUnknownOutcome):
		t.Refused++
	default:
		if t.Failed++; t.Failed <= 3 {
			fmt.Fprintf(os.Stderr, "a call failed after %v: %v\n", took, err)
		}
	}
	if errors.Is(err, recipes.ErrNoQuorum) {
		t.Majority++
	}
}

// run returns when all calls have ended. The time counted ends with the last good call.
func (f flood) run(ctx context.Context, do call) (t tally) {
	var mu sync.Mutex
	var calls sync.WaitGroup
	var open atomic.Int64
	began := time.Now()
	var number atomic.Int64
	number.Store(began.UnixMicro()) // no lock has the name of one in an earlier flood
	t.Took = f.Lasts
	once := func() error {
		start := time.Now()
		ctx, cancel := context.WithTimeout(ctx, deadline)
		defer cancel()
		err := do(ctx, number.Add(1))
		mu.Lock()
		defer mu.Unlock()
		if t.count(err, time.Since(start)); err == nil {
			t.Took = max(t.Took, time.Since(began))
		}
		return err
	}
	if f.Rate == 0 {
		for range kinds[f.Kind].callers {
			calls.Go(func() {
				for time.Since(began) < f.Lasts {
					if once() != nil {
						wait.Sleep(ctx, 20*time.Millisecond)
					}
				}
			})
		}
	}
	for begun := 0.0; f.Rate > 0 && time.Since(began) < f.Lasts; wait.Sleep(ctx, 5*time.Millisecond) {
		due := time.Since(began).Seconds() * f.Rate
		// A program that had no processor for a while does not make up for all of that time.
		for begun = max(begun, due-f.Rate/4); begun < due && open.Load() < mostOpen; begun++ {
			open.Add(1)
			calls.Go(func() { once(); open.Add(-1) })
		}
	}
	calls.Wait()
	return t
}
