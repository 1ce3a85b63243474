package writer

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

// The cluster answers within 1 ms, but for the time from 100 to 300 ms: writes of that time fail
// after a second. They must not hide that later ones succeed.
func TestOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const ms = time.Millisecond
		began, reported := time.Now(), 0
		w := Start(Config{Every: 10 * ms, OnWrite: func(Write) { reported++ }, Put: func(context.Context, int) error {
			if at := time.Since(began); at > 100*ms && at < 300*ms {
				time.Sleep(time.Second)
				return errors.New("no leader")
			}
			time.Sleep(ms)
			return nil
		}})
		time.Sleep(505 * ms)
		log := w.Stop(time.Minute)
		if len(log) != 50 || reported != 50 || len(log.Acked()) != 31 {
			t.Errorf("%d writes, %d reported, %d acknowledged", len(log), reported, len(log.Acked()))
		}
		if first, ok := log.First(began.Add(105 * ms)); !ok || first != 196*ms {
			t.Errorf("the first write after the loss ended after %v", first)
		}
		if _, ok := log.First(began.Add(time.Second)); ok {
			t.Error("a write began after the end")
		}
		if longest, until := log.Stall(began); longest != 200*ms || until != 301*ms {
			t.Errorf("nothing was acknowledged for %v, until %v", longest, until)
		}
		if slowest := log.Slowest(began.Add(time.Second)); slowest != 290*ms {
			t.Errorf("the slowest took %v", slowest)
		}
	})
}

// No more than MaxInFlight are in flight, and those that Stop cancels are no failures.
func TestStop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		begun := make(chan int, 1000)
		w := Start(Config{Every: time.Millisecond, MaxInFlight: 3, Put: func(ctx context.Context, n int) error {
			begun <- n
			<-ctx.Done()
			return ctx.Err()
		}})
		time.Sleep(100 * time.Millisecond)
		if log := w.Stop(time.Second); len(begun) != 3 || len(log) != 0 {
			t.Errorf("%d began, and recorded are %v", len(begun), log)
		}
	})
}
