package session

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/quorate/quorate/internal/admit"
)

// A new claim costs this process more than its write: it reads the wait queue, and opens a watch. In a flood of claims
// the process would be busy with that, and the member's admission control would never see the load. So claims first
// wait for admission in the process, where waiting costs nothing. A claim returns its permit once it is in its wait
// queue.

// Admit waits for a permit for one new claim. The caller must call release once.
//
// Without try, Admit waits until ctx is done. With try it returns ErrBusy immediately if the wait would use up much of
// the caller's deadline, unless quorum is lost.
func (k *Keeper) Admit(ctx context.Context, try bool) (release func(), err error) {
	release, err = k.admission.Acquire(ctx, k.e.maxWait(ctx, try))
	if err == admit.ErrOverloaded {
		k.RecordBusy(ErrBusy)
		return nil, ErrBusy
	}
	if err != nil && k.admission.IsProgressing() { // other claims are making progress
		k.RecordBusy(ErrBusy)
	}
	return release, err
}

// maxWait is how long a claim may wait for admission; 0 means no limit.
func (e *Engine) maxWait(ctx context.Context, try bool) time.Duration {
	if !try || e.LostQuorum() {
		return 0
	}
	return admit.MaxWait(ctx, RequestTimeout)
}

// AdmitFirst is Admit for the first claim of an engine, which also costs a lease. An engine always admits its own first
// claim, so when many clients start at once, their claims wait for admission on the shared etcd client. The returned
// function releases the permit, and is idempotent.
func (e *Engine) AdmitFirst(ctx context.Context, try bool) (leave func(), err error) {
	e.mu.Lock()
	first := len(e.keepers) == 0
	e.mu.Unlock()
	if !first || e.sharedAdmission == nil {
		return func() {}, nil
	}
	if f, _ := e.Majority(); e.Source != nil && f.Lost != nil {
		return func() {}, nil // not an overload; the keeper reports the lost quorum
	}
	release, err := e.sharedAdmission.Acquire(ctx, e.maxWait(ctx, try))
	switch {
	case err == admit.ErrOverloaded:
		return nil, ErrBusy
	case err != nil && e.sharedAdmission.IsProgressing() && e.Open.Err() == nil && !e.LostQuorum():
		return nil, errors.Join(ErrBusy, err)
	case err != nil:
		return nil, err
	}
	release = sync.OnceFunc(release)
	timeout := time.AfterFunc(RequestTimeout, release) // a suspended engine must not block the others
	return func() { timeout.Stop(); release() }, nil
}
