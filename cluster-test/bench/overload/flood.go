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

	steadyCallers = 128 // measure the capacity
)

// A call is one use of the cluster. n counts the calls of a flood.
type call func(ctx context.Context, n int64) error

// A flood is one program's calls for some time.
type flood struct {
	Rate  float64 // calls begun in a second, whether or not earlier ones have ended; 0: steadyCallers, each in a loop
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
		t.Failed++
		if t.Failed <= 3 {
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
	began := time.Now()
	var number atomic.Int64
	t.Took = f.Lasts
	once := func(ctx context.Context, due time.Time) error {
		err := do(ctx, number.Add(1))
		took := time.Since(due)
		mu.Lock()
		defer mu.Unlock()
		t.count(err, took)
		if err == nil {
			t.Took = max(t.Took, time.Since(began))
		}
		return err
	}
	if f.Rate > 0 {
		f.offer(ctx, func(d due) { once(d.ctx, d.at) })
		return t
	}
	for range steadyCallers {
		calls.Go(func() {
			for time.Since(began) < f.Lasts {
				try, cancel := context.WithTimeout(ctx, deadline)
				if once(try, time.Now()) != nil {
					wait.Sleep(ctx, 20*time.Millisecond)
				}
				cancel()
			}
		})
	}
	calls.Wait()
	return t
}

// due is the time of a call, and the context that ends at its deadline.
type due struct {
	ctx context.Context
	at  time.Time
}

// offer begins calls at the flood's rate, and returns when all have ended.
//
// The program takes its processor time from its own node, so it is frugal: the calls of one moment share
// a context, and a goroutine whose call has ended makes another. A new goroutine and a new timer for each
// call would alone take most of a machine's share at ten times the capacity.
func (f flood) offer(ctx context.Context, call func(due)) {
	// A program that had no processor for a while does not make up for all of that time.
	next := make(chan due, int(f.Rate/4)+1)
	var callers sync.WaitGroup
	var all atomic.Int64
	var waking atomic.Bool // a goroutine is on its way to the calls that are due
	idle, over := make(chan struct{}), make(chan struct{})
	var wake func()
	caller := func() {
		for {
			for waking.Store(false); len(next) > 0; {
				select {
				case d := <-next:
					wake() // this call may wait
					call(d)
				default:
				}
			}
			select {
			case <-idle:
			case <-over:
				return
			}
		}
	}
	wake = func() {
		if len(next) == 0 || !waking.CompareAndSwap(false, true) {
			return
		}
		select {
		case idle <- struct{}{}:
		default:
			if all.Add(1) <= mostOpen {
				callers.Go(caller)
			} else {
				waking.Store(false)
			}
		}
	}
	for began, offered := time.Now(), 0.0; time.Since(began) < f.Lasts; wait.Sleep(ctx, 5*time.Millisecond) {
		moment, cancel := context.WithTimeout(ctx, deadline)
		defer cancel()
		d := due{moment, time.Now()}
		for end := d.at.Sub(began).Seconds() * f.Rate; offered < end; offered++ {
			if len(next) < cap(next) {
				next <- d
			}
		}
		wake()
	}
	close(over)
	callers.Wait()
}
