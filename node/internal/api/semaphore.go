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
	var wait maxWait
	limit, weight := 0, 1
	number := func(n *int) func(string) error {
		return func(v string) (err error) {
			if *n, err = strconv.Atoi(v); err == nil && *n < 1 {
				err = errors.New("it must be at least 1")
			}
			return err
		}
	}
	err := parameters(r, "?limit=3&weight=1&wait=30s", map[string]func(string) error{"limit": number(&limit), "weight": number(&weight), "wait": wait.parse})
	if err == nil && limit == 0 {
		err = requestError("?limit= is missing", "it is the number of units that the semaphore has", "write it as in ?limit=3, with the same value for all callers")
	}
	if err != nil {
		refuse(w, err)
		return
	}
	hs.hold(w, r, wait.first(), func(ctx context.Context, c *recipes.Client, work func(context.Context, *recipes.Held)) error {
		s := c.Semaphore(r.PathValue("name"), limit, recipes.LockOptions{Owner: hs.Caller(r)})
		take := s.Acquire
		if wait.never {
			take = s.TryAcquire
		}
		h, err := wait.take(ctx, func(ctx context.Context) (*recipes.Held, error) { return take(ctx, weight) })
		if err != nil {
			return err
		}
		return use(ctx, h, work)
	})
}
