package session

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/quorate/quorate/internal/admit"
)

// A new claim costs this process more than its write: it reads the line, and opens a watch. In a
// flood of claims the process would do only that, and never meet the member's door. So claims wait
// at an entrance first, where waiting costs nothing. A claim leaves the entrance once it stands in
// its line.

// Admit waits until this process has room for one more new claim. The caller calls leave once.
//
// Without try, Admit waits until ctx ends. With try it returns ErrBusy at once if the wait would take
// much of the caller's time, unless the majority is lost.
func (k *Keeper) Admit(ctx context.Context, try bool) (leave func(), err error) {
	leave, err = k.entrance.Enter(ctx, k.e.patience(ctx, try))
	if err == admit.ErrHopeless {
		k.NoteBusy(ErrBusy)
		return nil, ErrBusy
	}
	if err != nil && k.entrance.Moves() { // other claims get their answers
		k.NoteBusy(ErrBusy)
	}
	return leave, err
}

// patience is how long a claim may wait at an entrance; 0 means for as long as it takes.
func (e *Engine) patience(ctx context.Context, try bool) time.Duration {
	if !try || e.LostMajority() {
		return 0
	}
	return admit.MaxWait(ctx, TryTimeout)
}

// AdmitFirst is Admit for the first claim of an engine, which also costs a lease. Each engine has room for
// its own first claim. So in a flood of new engines, these claims wait at the entrance of the etcd client that
// they share. The caller may call leave several times.
func (e *Engine) AdmitFirst(ctx context.Context, try bool) (leave func(), err error) {
	e.mu.Lock()
	first := len(e.keepers) == 0
	e.mu.Unlock()
	if !first || e.shared == nil {
		return func() {}, nil
	}
	if f, _ := e.Majority(); e.Source != nil && f.Lost != nil {
		return func() {}, nil // the cause is no overload, and the keeper's own wait reports it
	}
	place, err := e.shared.Enter(ctx, e.patience(ctx, try))
	switch {
	case err == admit.ErrHopeless:
		return nil, ErrBusy
	case err != nil && e.shared.Moves() && e.Open.Err() == nil && !e.LostMajority():
		return nil, errors.Join(ErrBusy, err)
	case err != nil:
		return nil, err
	}
	place = sync.OnceFunc(place)
	late := time.AfterFunc(TryTimeout, place) // an engine that rests must not keep the others out
	return func() { late.Stop(); place() }, nil
}
