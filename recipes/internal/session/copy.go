package session

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/problem"
)

// firstReadTimeout is how long the first reader of a copy waits for the cluster.
const firstReadTimeout = time.Second

// A Copy is a lasting replica whose readers see one state after another, and take no lock. It
// handles a lost watch, a refused first read and a replaced cluster in the same way for all kinds
// of contents.
type Copy[T any] struct {
	View     *View
	Contents Contents[T]
	what     string // names the copy in errors

	now   atomic.Pointer[Shown[T]] // nil until there is something to show
	first chan struct{}            // closed once there is something to show

	mu    sync.Mutex // held while a method of Contents runs
	fresh Freshness
	anew  bool      // the next Reset has the data of another cluster
	shown time.Time // when now was last set
	later bool      // a timer will set now again
}

// Contents are what a copy knows, in the form that its recipe needs.
type Contents[T any] interface {
	// Replace replaces the contents by these keys. anew says that the cluster has other data now.
	Replace(kvs []*mvccpb.KeyValue, anew bool)
	// Change applies new events. It returns the least time between two states that readers are shown.
	Change(events []*clientv3.Event) (pace time.Duration)
	// Inherit takes over what an earlier copy has shown.
	Inherit(T)
	// Show fills in what readers see. It never changes afterwards.
	Show(*Shown[T])
}

// Shown is a copy as its readers see it. It never changes.
type Shown[T any] struct {
	Data  T
	Fresh Freshness
	next  chan struct{} // closed when there is a newer one
}

// Freshness is recipes.Freshness, which is documented there.
type Freshness struct {
	Revision   int64
	StaleSince time.Time
	Err        error
}

var _ Lasting = (*Copy[int])(nil)

// NewCopy returns an empty copy. what names it in errors.
func NewCopy[T any](v *View, what string, contents Contents[T]) *Copy[T] {
	return &Copy[T]{View: v, Contents: contents, what: what, first: make(chan struct{}), fresh: Freshness{StaleSince: time.Now()}}
}

// Preload takes the keys from a member's disk, if they are newer than the known ones.
func (c *Copy[T]) Preload(kvs []*mvccpb.KeyValue, rev int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if rev > c.fresh.Revision {
		c.Contents.Replace(kvs, false)
		if c.fresh.Revision = rev; c.now.Load() != nil { // readers have stopped waiting, and were shown nothing
			c.showLocked()
		}
	}
}

// Lost marks the copy as outdated. It keeps what it knows. While there is nothing to show yet, the
// first reader keeps waiting after an error, unless the error is permanent.
func (c *Copy[T]) Lost(why error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.fresh.Err != nil && c.fresh.Err.Error() == why.Error() {
		return // nothing new
	}
	if c.fresh.StaleSince.IsZero() {
		c.fresh.StaleSince = time.Now()
	}
	c.fresh.Err = why
	if c.now.Load() != nil || errors.Is(why, ErrClosed) || Denied(why) {
		c.showLocked()
	}
}

// Reset replaces all that is known by the keys as of rev.
func (c *Copy[T]) Reset(kvs []*mvccpb.KeyValue, rev int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.Contents.Replace(kvs, c.anew || rev < c.fresh.Revision)
	c.anew, c.fresh = false, Freshness{Revision: rev}
	c.showLocked()
}

// Renew changes nothing: readers keep what they see until the next Reset.
func (c *Copy[T]) Renew() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.anew = true
}

// Apply applies new events, and shows them at once, or as soon as the pace allows.
func (c *Copy[T]) Apply(events []*clientv3.Event) {
	c.mu.Lock()
	defer c.mu.Unlock()
	pace := c.Contents.Change(events)
	c.fresh.Revision = events[len(events)-1].Kv.ModRevision
	switch wait := pace - time.Since(c.shown); {
	case wait <= 0:
		c.showLocked()
	case !c.later:
		c.later = true
		time.AfterFunc(wait, func() {
			c.mu.Lock()
			defer c.mu.Unlock()
			if c.later { // else it was shown meanwhile
				c.showLocked()
			}
		})
	}
}

// Adjust runs f, which may change the contents, and shows them if it returns true. follows says
// that the copy follows the cluster.
func (c *Copy[T]) Adjust(f func(follows bool) bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if f(c.fresh.Err == nil) && c.now.Load() != nil {
		c.showLocked()
	}
}

// inherit takes over what an earlier copy has shown, if that is newer than an outdated disk.
func (c *Copy[T]) inherit(old *Copy[T]) {
	was := old.now.Load()
	if was == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.fresh.StaleSince.IsZero() || c.fresh.Revision >= was.Fresh.Revision {
		return
	}
	c.Contents.Inherit(was.Data)
	c.fresh.Revision = was.Fresh.Revision
	if !was.Fresh.StaleSince.IsZero() {
		c.fresh.StaleSince = was.Fresh.StaleSince
	}
	if c.now.Load() != nil {
		c.showLocked()
	}
}

// freshLocked returns the freshness that readers see. An open watch does not prove that the copy is
// current: a watch that is cut off is just quiet.
func (c *Copy[T]) freshLocked() Freshness {
	fresh := c.fresh
	fact, _ := c.View.Engine.Majority()
	if fact.Lost == nil || fact.Proven.IsZero() {
		return fresh
	}
	if fresh.StaleSince.IsZero() || fact.Proven.Before(fresh.StaleSince) {
		fresh.StaleSince = fact.Proven
	}
	if fresh.Err == nil {
		fresh.Err = Unconfirmed(fact.Lost)
	}
	return fresh
}

// Reconsider shows the copy again if a quorum check has made it stale or current.
func (c *Copy[T]) Reconsider() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if now := c.now.Load(); now != nil && (now.Fresh.Err == nil) != (c.freshLocked().Err == nil) {
		c.showLocked()
	}
}

func (c *Copy[T]) showLocked() {
	c.shown, c.later = time.Now(), false
	s := &Shown[T]{Fresh: c.freshLocked(), next: make(chan struct{})}
	c.Contents.Show(s)
	if old := c.now.Swap(s); old != nil {
		close(old.next)
	} else {
		close(c.first)
	}
}

// await returns the current state, as soon as there is one; nil if ctx ends first. After firstReadTimeout, or when the
// client is closed, it returns the known state, marked as outdated.
func (c *Copy[T]) await(ctx context.Context) *Shown[T] {
	select {
	case <-c.first:
		return c.now.Load()
	default:
	}
	t := time.NewTimer(firstReadTimeout)
	defer t.Stop()
	why, e := ClosedError(), c.View.Engine
	select {
	case <-c.first:
		return c.now.Load()
	case <-ctx.Done():
		return nil
	case <-e.Context.Done():
	case <-t.C:
		cause, do := e.NoMajority()
		why = &problem.Error{Problem: problem.Problem{
			Code: "no-quorum", What: fmt.Sprintf("%s could not be read in %v", c.what, firstReadTimeout),
			Why: cause, Do: do,
		}, Err: ErrNoQuorum}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.now.Load() == nil {
		c.fresh.Err = why
		c.showLocked()
	}
	return c.now.Load()
}

// A Reader is a handle on a copy. The first read opens the copy. If the copy was closed because
// nobody read it, the next read opens it again.
type Reader[T any] struct {
	Open func() *Copy[T] // calls OpenView
	Err  error           // why there is no copy to read, if that is so
	None T               // what readers get if Err is set

	copy atomic.Pointer[Copy[T]]
}

// Use makes r read c. c may have only outdated data from a disk. If r's previous copy showed newer
// data, c inherits that data.
func (r *Reader[T]) Use(c *Copy[T]) *Copy[T] {
	if old := r.copy.Swap(c); old != nil && old != c {
		c.inherit(old)
	}
	return c
}

// Look returns the current state. Only the first read waits for the cluster.
func (r *Reader[T]) Look() *Shown[T] {
	if c := r.copy.Load(); c != nil {
		// The order matters: a copy is marked stale after it was closed.
		if now := c.now.Load(); now != nil && !c.View.closed.Load() {
			c.View.isRead()
			return now
		}
	}
	if r.Err != nil {
		return &Shown[T]{Data: r.None, Fresh: Freshness{StaleSince: time.Now(), Err: r.Err}}
	}
	c := r.Use(r.Open())
	c.View.isRead()
	c.View.Leave() // readers do not count as users
	return c.await(context.Background())
}

// Watch yields the current state, now and after each change. If changes follow quickly it may skip
// all but the last. It ends with ctx, or when the client is closed; the last state then says so.
func (r *Reader[T]) Watch(ctx context.Context) iter.Seq[*Shown[T]] {
	return func(yield func(*Shown[T]) bool) {
		if r.Err != nil {
			yield(r.Look())
			return
		}
		c := r.Use(r.Open())
		defer c.View.Leave()
		for now := c.await(ctx); now != nil; now = c.now.Load() {
			if !yield(now) || errors.Is(now.Fresh.Err, ErrClosed) {
				return
			}
			select {
			case <-now.next:
			case <-ctx.Done():
				return
			}
		}
	}
}
