package recipes

import (
	"context"
	"errors"
	"fmt"
	"iter"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/recipes/internal/session"
)

// A Semaphore can be held by several at a time, as long as their weights fit its limit. It is
// first come, first served: small requests do not overtake large ones. Like a Mutex it is only
// a handle.
type Semaphore struct {
	c   *Client
	req request
	err error
}

// Semaphore returns the semaphore of that name, 1 to 255 bytes. limit is its number of units, at
// least 1. All processes should give the same limit; after any call of SetLimit, that one applies
// instead. Its methods return ErrName, ErrTTL or ErrWeight for a bad name, TTL or limit.
func (c *Client) Semaphore(name string, limit int, opts ...LockOptions) *Semaphore {
	s := &Semaphore{c: c}
	s.req, s.err = c.newRequest(session.Semaphore, name, opts)
	s.req.value.Limit = limit
	if s.err == nil && limit < 1 {
		s.err = weightError(fmt.Sprintf("a limit of %d is invalid", limit), "nobody could ever acquire "+s.req.describe())
	}
	return s
}

// Acquire waits until it holds weight units of the semaphore, at least 1. In all else it works like Mutex.Lock. The
// error wraps ErrWeight if weight is above the limit, also if the limit is lowered during the wait. The fence names the
// holder, for Break. It does not order holders, since several hold at a time.
func (s *Semaphore) Acquire(ctx context.Context, weight int) (*Held, error) {
	return s.acquire(ctx, weight, false)
}

// TryAcquire takes weight units of the semaphore if it need not wait. Otherwise the error wraps ErrLocked. It always
// queries the server.
func (s *Semaphore) TryAcquire(ctx context.Context, weight int) (*Held, error) {
	return s.acquire(ctx, weight, true)
}

func (s *Semaphore) acquire(ctx context.Context, weight int, try bool) (*Held, error) {
	if s.err != nil {
		return nil, s.err
	}
	if weight < 1 {
		return nil, weightError(fmt.Sprintf("a weight of %d is invalid for %s", weight, s.req.describe()), "the smallest weight is 1")
	}
	r := s.req
	r.value.Weight, r.try = weight, try
	return s.c.acquire(ctx, r)
}

// Do calls fn while it holds weight units of the semaphore, as Mutex.Do does.
func (s *Semaphore) Do(ctx context.Context, weight int, fn func(ctx context.Context, h *Held) error) error {
	return s.c.do(ctx, func(ctx context.Context) (*Held, error) { return s.Acquire(ctx, weight) }, fn)
}

// Break takes the semaphore from the holder that has this fence, as Mutex.Break does.
func (s *Semaphore) Break(ctx context.Context, fence int64) error {
	if s.err != nil {
		return s.err
	}
	return s.c.breakClaim(ctx, s.req, fence)
}

// SetLimit sets the limit for all processes, until it is set again. 0 closes the semaphore:
// nobody gets any of it until the limit is raised.
//
// A lower limit takes nothing from current holders. A call of Acquire that begins after SetLimit has returned waits
// until the held units fit the new limit. An earlier one may still succeed under the old limit.
//
// If the error wraps ErrUnknownOutcome, the limit may still change to n, but not after the next
// SetLimit of any process.
func (s *Semaphore) SetLimit(ctx context.Context, n int) error {
	if s.err != nil {
		return s.err
	}
	if n < 0 {
		return weightError(fmt.Sprintf("a limit of %d is invalid", n), "0 closes the semaphore, and a limit cannot be negative")
	}
	unconfirmed := false // whether a put got no response
	err := s.c.engine.Retry(ctx, "set the limit of "+s.req.describe(), func(ctx context.Context) error {
		key := s.req.kind.LimitKey(s.req.name)
		order, prev, _, err := s.c.engine.ReadWaitQueue(ctx, s.req.kind, s.req.name)
		if err != nil {
			return err
		}
		to := session.Limit{N: n}
		if holders := s.req.kind.Rule(order, prev); holders > 0 {
			to.Held = order[holders-1].Rev
		}
		tctx, cancel := context.WithTimeout(ctx, session.RequestTimeout)
		defer cancel()
		r, err := s.c.engine.Etcd.Txn(tctx).
			If(clientv3.Compare(clientv3.ModRevision(key), "=", prev.Mod)).
			Then(clientv3.OpPut(key, to.Encode())).Commit()
		if err == nil && !r.Succeeded {
			return errLimitConflict
		}
		unconfirmed = unconfirmed || (err != nil && !session.IsRejected(err))
		return err
	})
	if err != nil && unconfirmed {
		return fmt.Errorf("%w: %w", ErrUnknownOutcome, err)
	}
	return err
}

var errLimitConflict = errors.New("another client set it at the same time")

// A SemaphoreInfo is a snapshot of a semaphore.
type SemaphoreInfo struct {
	Name    string      `json:"name"`
	Path    string      `json:"path"` // prefix of its keys
	Limit   int         `json:"limit"`
	Used    int         `json:"used"` // above the limit, perhaps, after that was lowered
	Holders []Contender `json:"holders"`
	Waiters []Contender `json:"waiters"` // in the order in which they will get it
}

// Info reads the semaphore's holders and waiters from the server; see Mutex.Info.
func (s *Semaphore) Info(ctx context.Context) (SemaphoreInfo, error) {
	if s.err != nil {
		return SemaphoreInfo{}, s.err
	}
	return describeWaitQueue(ctx, s.c, s.req, s.info)
}

// Watch yields the semaphore's state now, and again after each change; see Mutex.Watch.
func (s *Semaphore) Watch(ctx context.Context) iter.Seq2[SemaphoreInfo, error] {
	return watchWaitQueue(ctx, s.c, s.req, s.err, s.info)
}

// Semaphores queries the server for all semaphores that are held or have a limit set, sorted by name and all
// at one revision.
func (c *Client) Semaphores(ctx context.Context) ([]SemaphoreInfo, error) {
	return listWaitQueues(ctx, c, session.Semaphore, semaphoreInfo)
}

// info uses the handle's own limit where no other is known.
func (s *Semaphore) info(name string, order []session.Entry, lim session.Limit) SemaphoreInfo {
	i := semaphoreInfo(name, order, lim)
	if lim.Mod == 0 && len(order) == 0 {
		i.Limit = s.req.value.Limit
	}
	return i
}

func semaphoreInfo(name string, order []session.Entry, lim session.Limit) SemaphoreInfo {
	i := SemaphoreInfo{Name: name, Path: session.Semaphore.Prefix(name), Limit: lim.N}
	if lim.Mod == 0 && len(order) > 0 {
		i.Limit = lim.Of(order[0].Value) // as its users believe
	}
	i.Holders, i.Waiters = contenders(session.Semaphore, order, lim)
	for _, h := range i.Holders {
		i.Used += h.Weight
	}
	return i
}

// Remove deletes the limit that SetLimit has stored, which is all that an unused semaphore keeps. Then
// each user's own limit applies again. The error wraps ErrLocked while somebody holds the semaphore or
// waits for it.
func (s *Semaphore) Remove(ctx context.Context) error {
	if s.err != nil {
		return s.err
	}
	var used error
	err := s.c.engine.Retry(ctx, "remove "+s.req.describe(), session.WithAttemptTimeout(func(ctx context.Context) error {
		order, prev, rev, err := s.c.engine.ReadWaitQueue(ctx, s.req.kind, s.req.name)
		if len(order) > 0 {
			used = problem.Refuse(ErrLocked, "locked", s.req.describe()+" is in use, and was not removed",
				fmt.Sprintf("%d holders and waiters, first %s", len(order), order[0].Describe()),
				"stop them first: "+s.req.kind.Command("show", s.req.name))
		}
		if err != nil || used != nil || prev.Mod == 0 {
			return err
		}
		// The limit decides which claims hold. So it goes only if no claim has come since the read.
		unchanged := clientv3.Compare(clientv3.ModRevision(s.req.kind.Prefix(s.req.name)), "<", rev+1).WithPrefix()
		r, err := s.c.engine.Etcd.Txn(ctx).If(unchanged).Then(clientv3.OpDelete(s.req.kind.LimitKey(s.req.name))).Commit()
		if err == nil && !r.Succeeded {
			return errLimitConflict
		}
		return err
	}))
	if err != nil {
		return err
	}
	return used
}
