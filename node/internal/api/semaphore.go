package api

import (
	"context"
	"errors"
	"net/http"
	"strconv"

	"github.com/quorate/quorate/recipes"
)

// serveSemaphore holds units of a semaphore for the caller.
func (hs *Holds) serveSemaphore(w http.ResponseWriter, r *http.Request) {
	var wait waitPolicy
	limit, weight := 0, 1
	number := func(n *int) func(string) error {
		return func(v string) (err error) {
			if *n, err = strconv.Atoi(v); err == nil && *n < 1 {
				err = errors.New("it must be at least 1")
			}
			return err
		}
	}
	err := parseQuery(r, "?limit=3&weight=1&wait=30s", map[string]func(string) error{"limit": number(&limit), "weight": number(&weight), "wait": wait.parse})
	if err == nil && limit == 0 {
		err = requestError("?limit= is missing", "it is the number of units that the semaphore has",
			"write it as in ?limit=3, with the same value for all callers")
	}
	if err != nil {
		writeError(w, err)
		return
	}
	hs.acquireAndHold(w, r, wait.initialDelay(), func(ctx context.Context, c *recipes.Client, work func(context.Context, *recipes.Held)) error {
		s := c.Semaphore(r.PathValue("name"), limit, recipes.LockOptions{Owner: hs.Caller(r)})
		acquire := s.Acquire
		if wait.never {
			acquire = s.TryAcquire
		}
		h, err := wait.acquire(ctx, func(ctx context.Context) (*recipes.Held, error) { return acquire(ctx, weight) })
		if err != nil {
			return err
		}
		return runHeld(ctx, h, work)
	})
}
