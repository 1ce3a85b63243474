package recipes

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/recipes/internal/line"
	"github.com/quorate/quorate/recipes/internal/topiclog"
)

const (
	markEvery    = time.Second // least time between two writes of a position
	markAfter    = 500         // handled messages after which it is written anyway
	mostUnmarked = 1000        // handled messages that are not stored; then the handler waits
	longestMark  = 2 * time.Second
)

// A marker stores the position of a subscriber, during one term under its lock.
type marker struct {
	t    *topic
	key  string
	held *Held

	writing chan struct{} // a lock that is held during a write; guards rev
	rev     int64         // mod revision of the key, as far as known

	mu       sync.Mutex
	done     topiclog.Mark
	stored   topiclog.Mark
	handled  []time.Time // when each message was handled that is not stored
	written  time.Time   // when the last write began
	unsure   error       // why it is not known whether the operations of a message took effect
	progress wait.News   // of stored

	wake chan struct{} // a write may be due
}

func newMarker(t *topic, subscriber string, h *Held) *marker {
	return &marker{t: t, key: t.markKey(subscriber), held: h, writing: make(chan struct{}, 1), wake: make(chan struct{}, 1)}
}

// begin stores a first position. rev is the revision of the key that it replaces.
func (k *marker) begin(ctx context.Context, m topiclog.Mark, rev int64) error {
	k.done, k.rev = m, rev
	err := k.store(ctx, m, nil)
	k.written = time.Time{} // the first message need not wait for its write
	return err
}

func (k *marker) last() topiclog.Mark {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.done
}

func (k *marker) doubt(err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.unsure = err
}

// pendingLocked reports whether the subscriber has come further than the store knows.
func (k *marker) pendingLocked() bool { return k.done.Place.Compare(k.stored.Place) > 0 }

// pass notes that the subscriber has passed a message. handled says that a handler had it.
func (k *marker) pass(m topiclog.Mark, handled bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	was := k.pendingLocked()
	if k.done = m; !k.pendingLocked() {
		return // it was stored with its operations
	}
	if handled {
		k.handled = append(k.handled, time.Now())
	}
	if !was || handled && len(k.handled) == markAfter {
		wait.Poke(k.wake)
	}
}

// room waits while too many handled messages are not stored yet. That limits how many a crash
// repeats. It returns an error if the handler must not be called any more.
func (k *marker) room(ctx context.Context) error {
	for ctx.Err() == nil {
		if !k.held.Valid() { // after a pause of the process, ctx ends later
			return fmt.Errorf("%s: %w", k.held.req.what(), ErrLost)
		}
		k.mu.Lock()
		if n := len(k.handled); n == 0 || n < mostUnmarked && time.Since(k.handled[0]) < longestMark {
			k.mu.Unlock()
			return nil
		}
		progress := k.progress.Next()
		k.mu.Unlock()
		select {
		case <-progress:
		case <-ctx.Done():
		}
	}
	return endCause(ctx)
}

// keep stores the position in the background, until ctx ends. stop stores it a last time, and
// returns why that failed.
func (k *marker) keep(ctx context.Context) (stop func() error) {
	running, cancel := context.WithCancel(ctx)
	var keeping sync.WaitGroup
	keeping.Go(func() {
		for failures := 0; k.awaitDue(running); {
			if err := k.flush(running); err == nil || running.Err() != nil {
				failures = 0
			} else if failures++; wait.Pause(running, failures) && failures == 1 {
				k.t.c.engine.Log.Warn("the position of a subscriber is not stored", "key", k.key, "error", err)
			}
		}
	})
	return func() error {
		cancel()
		keeping.Wait()
		ctx, cancel := context.WithTimeout(ctx, releaseTimeout)
		defer cancel()
		return errors.Join(k.flush(ctx), k.unsure)
	}
}

// awaitDue waits until the position must be written. It returns false if ctx ends first.
func (k *marker) awaitDue(ctx context.Context) bool {
	for ctx.Err() == nil {
		k.mu.Lock()
		rest := markEvery - time.Since(k.written)
		if !k.pendingLocked() {
			rest = line.Longest
		} else if len(k.handled) >= markAfter {
			rest = 0
		}
		k.mu.Unlock()
		if rest <= 0 {
			return true
		}
		t := time.NewTimer(rest)
		select {
		case <-t.C:
		case <-k.wake:
		case <-ctx.Done():
		}
		t.Stop()
	}
	return false
}

// flush stores the position, unless it is stored already.
func (k *marker) flush(ctx context.Context) error {
	k.writing <- struct{}{}
	defer func() { <-k.writing }()
	k.mu.Lock()
	m, handled, pending := k.done, len(k.handled), k.pendingLocked()
	k.mu.Unlock()
	if !pending {
		return nil
	}
	return k.write(ctx, m, handled, nil)
}

// store writes the position after the message that is being handled, together with ops.
func (k *marker) store(ctx context.Context, m topiclog.Mark, ops []clientv3.Op) error {
	k.writing <- struct{}{}
	defer func() { <-k.writing }()
	k.mu.Lock()
	handled, there := len(k.handled), k.rev != 0 && len(ops) > 0 && k.stored.Place.Compare(m.Place) >= 0
	k.mu.Unlock()
	if there { // the write of an earlier attempt has arrived after all
		return nil
	}
	return k.write(ctx, m, handled, ops)
}

// write stores m, which covers the given number of handled messages, and carries out ops with it.
// It repeats its request until that is answered. The caller holds k.writing.
func (k *marker) write(ctx context.Context, m topiclog.Mark, handled int, ops []clientv3.Op) error {
	k.mu.Lock()
	k.written = time.Now()
	k.mu.Unlock()
	for {
		// The guard keeps former holders out. The revision keeps out this holder's own late writes,
		// which would move the position back, or carry out ops twice.
		ifs := []clientv3.Cmp{k.held.Guard(), clientv3.Compare(clientv3.ModRevision(k.key), "=", k.rev)}
		then := append(slices.Clip(ops), clientv3.OpPut(k.key, m.Encode()))
		txn, rev, err := k.send(ctx, clientv3.OpTxn(ifs, then, []clientv3.Op{clientv3.OpGet(k.key), clientv3.OpGet(k.held.Key())}), ops)
		if err != nil {
			return err
		}
		if !txn.GetSucceeded() {
			found := rangedKey(txn, 0)
			if rangedKey(txn, 1).CreateRevision != k.held.Fence() {
				return fmt.Errorf("%s: %w", k.held.req.what(), ErrLost)
			}
			k.rev = found.ModRevision
			was, err := topiclog.DecodeMark(found.Value)
			if err != nil || was.Place.Compare(m.Place) < 0 {
				continue // an earlier write of this term has arrived late, or the key was deleted by hand
			}
			m, rev = was, found.ModRevision // an earlier try has arrived
		}
		k.rev = rev
		k.mu.Lock()
		k.stored, k.handled = m, slices.Delete(k.handled, 0, handled)
		k.progress.Tell()
		k.mu.Unlock()
		return nil
	}
}

// send commits op together with the other writes of the client. With operations of the user it goes
// alone, since the server may refuse those. If they add data, it cannot use the reserve of a full store.
func (k *marker) send(ctx context.Context, op clientv3.Op, userOps []clientv3.Op) (*pb.TxnResponse, int64, error) {
	if ctx.Err() != nil {
		return nil, 0, endCause(ctx)
	}
	answers := make(chan answer, 1)
	w := &write{
		op: func() clientv3.Op { return op }, width: len(userOps) + 3, size: 4*len(k.key) + 300, alone: len(userOps) > 0,
		again: func() bool { return ctx.Err() == nil },
		done:  func(r *pb.ResponseOp, rev int64, err error) { answers <- answer{r, rev, err} },
	}
	writes := k.t.c.queueing.settles // a position is small, and must not wait behind a flood
	if !onlyDeletes(userOps) {
		writes = k.t.c.queueing.writes
	}
	writes.add(w)
	select {
	case a := <-answers:
		return a.r.GetResponseTxn(), a.rev, a.err
	case <-ctx.Done():
		writes.drop(w)
		return nil, 0, endCause(ctx)
	}
}
