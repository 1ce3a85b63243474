package recipes

import (
	"context"
	"fmt"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/recipes/internal/line"
)

// Remove deletes the limit that SetLimit has stored, which is all that an unused semaphore keeps. Then
// each user's own limit applies again. The error wraps ErrLocked while somebody holds the semaphore or
// waits for it.
func (s *Semaphore) Remove(ctx context.Context) error {
	if s.err != nil {
		return s.err
	}
	var used error
	err := s.c.engine.Ask(ctx, "remove "+s.req.what(), line.Bounded(func(ctx context.Context) error {
		order, was, rev, err := s.c.engine.ReadLine(ctx, s.req.kind, s.req.name)
		if len(order) > 0 {
			used = problem.Refuse(ErrLocked, "locked", s.req.what()+" is in use, and was not removed", fmt.Sprintf("%d hold it or wait for it, first %s", len(order), order[0].Who()),
				"stop them first: "+s.req.kind.Command("show", s.req.name))
		}
		if err != nil || used != nil || was.Mod == 0 {
			return err
		}
		// The limit decides which claims hold. So it goes only if no claim has come since the read.
		unchanged := clientv3.Compare(clientv3.ModRevision(s.req.kind.Prefix(s.req.name)), "<", rev+1).WithPrefix()
		r, err := s.c.engine.Etcd.Txn(ctx).If(unchanged).Then(clientv3.OpDelete(s.req.kind.LimitKey(s.req.name))).Commit()
		if err == nil && !r.Succeeded {
			return errLimitMoved
		}
		return err
	}))
	if err != nil {
		return err
	}
	return used
}
