package app

import (
	"context"
	"errors"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/cluster-test/resource"
	"github.com/quorate/quorate/recipes"
)

// hold is what the holder of a lock or a leadership does: it reads the counter
// that the lock protects, and keeps incrementing it until keep is over. It checks Valid before each
// write, and stops when that is false. A careless holder goes on anyway; then only the fence
// protects the counter.
func (a *app) hold(ctx context.Context, name string, client int, h *recipes.Held, keep time.Duration, careless bool) {
	mine := h.Context(ctx)
	until := time.Now().Add(keep)
	value, err := a.resource.Do(judge.Read, name, h.Fence(), 0)
	for err == nil && (a.look(name, client, h, mine) || careless) {
		value++
		_, err = a.resource.Do(judge.Write, name, h.Fence(), value)
		if time.Now().After(until) || ctx.Err() != nil {
			break
		}
		sleep(ctx, min(keep, a.glance()))
	}
	if err != nil && !errors.Is(err, resource.ErrFence) {
		a.rec.Note(history.Op{Client: client, Kind: judge.Write, Name: name, Result: history.Wrong, Error: err.Error()})
	}
}

func (a *app) look(name string, client int, h *recipes.Held, mine context.Context) bool {
	o := history.Op{Client: client, Kind: judge.HolderSample, Name: name, Fence: h.Fence(), Result: history.No, Call: history.Now()}
	o.Live = mine.Err() == nil
	valid := h.Valid()
	if valid {
		o.Result = history.OK
	}
	a.rec.Note(o)
	return valid
}

// turn records that a callback of the holder begins, and then that it returns.
func (a *app) turn(client int, name string, h *recipes.Held) (returns func()) {
	o := a.rec.Call(history.Op{Client: client, Kind: judge.Lead, Name: name, Fence: h.Fence()})
	return func() {
		o.Result = history.OK
		if h.Err() != nil {
			o.Result = history.No
		}
		a.rec.Return(o)
	}
}

func (a *app) release(name string, client int, h *recipes.Held) {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	o := a.rec.Call(history.Op{Client: client, Kind: judge.Release, Name: name, Fence: h.Fence()})
	o.Result, o.Error = a.outcome(h.Release(ctx))
	a.rec.Return(o)
}

func sleep(ctx context.Context, d time.Duration) {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
	case <-ctx.Done():
	}
}
