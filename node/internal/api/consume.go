package api

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/internal/web"
	"github.com/quorate/quorate/recipes"
)

const (
	maxHeldItems   = 100         // per caller
	settledItemTTL = time.Minute // how long a caller may repeat a verdict whose response was lost
)

// An item is what a caller works on: an item of a queue, a run of a schedule, or a message of a topic.
// The caller settles it with a verdict, such as done or failed. Only the first verdict counts. If the connection
// closes first, that counts as a failure.
type item struct {
	line     func(hold string) any // returns the line that delivers the item to the caller
	fence    int64
	guard    interface{ Guard() clientv3.Cmp }
	verdicts []string          // the allowed verdicts; nil allows all
	valid    func() bool       // reports whether the caller still holds the item
	finish   func(error) error // applies a verdict, given as the error that a Go handler would return

	setResult, setProgress func(any) error // nil unless it is an item of a queue

	mutex   chan struct{} // holds a token while a verdict is being applied
	verdict string        // the verdict that settled the item; guarded by mutex
	expired bool          // it is too late for a verdict; guarded by mutex
	settled chan struct{} // closed when verdict is set
	stopped chan struct{} // holds a token after a verdict on a cancelled item: the caller has stopped its work
}

// A finishedItem is the tombstone of an item.
type finishedItem struct {
	verdict string // empty if the caller gave none
	cause   error  // why the handler's context was cancelled, or nil
}

// itemLine returns a function that builds the line which delivers an item to a caller.
func itemLine(it recipes.Item[json.RawMessage], fence int64) func(hold string) any {
	return func(hold string) any {
		return struct {
			event
			rawItem
		}{event{Event: "item", Hold: hold, Fence: fence}, rawItem{it, string(it.Value)}}
	}
}

var errSettled = &problem.Error{Problem: problem.Problem{
	Code: "settled",
	What: "the item was already settled in another way",
	Why:  "an earlier request settled it",
	Do:   "continue with the next item",
}, Err: recipes.ErrLocked}

// settle applies a verdict. Repeating the same verdict succeeds, and a different one is an error.
func (it *item) settle(verdict string, result error) error {
	if it.verdicts != nil && !slices.Contains(it.verdicts, verdict) {
		return requestError("this item cannot be settled as "+verdict,
			"only the items of a queue can be settled that way", "send one of: "+strings.Join(it.verdicts, ", "))
	}
	it.mutex <- struct{}{}
	defer func() { <-it.mutex }()
	switch {
	case it.verdict == verdict:
		return nil
	case it.verdict != "":
		return errSettled
	case it.expired:
		return errNotHeld
	}
	err := it.finish(result)
	if err == nil {
		it.verdict = verdict
		close(it.settled)
	}
	if errors.Is(err, recipes.ErrCancelled) {
		wait.Signal(it.stopped)
	}
	return err
}

// A consumer is a caller that gets items while its connection is open.
type consumer struct {
	hs       *Holds
	caller   context.Context // cancelled when the connection closes
	lines    *lineWriter
	stopOnce sync.Once

	mu       sync.Mutex
	gone     bool           // the caller has left, and gets no more items
	inflight sync.WaitGroup // counts the items that the caller holds
}

func (hs *Holds) serveConsumer(w http.ResponseWriter, r *http.Request) {
	limit, o := 1, recipes.QueueOptions{Owner: hs.Caller(r)}
	parsers := limitParsers(&o.AtOnce, &o.PerSecond)
	parsers["time_limit"] = func(v string) (err error) { o.TimeLimit, err = parseNonNegativeDuration(v); return err }
	parsers["max_dead"] = func(v string) (err error) {
		if o.MaxDead, err = strconv.Atoi(v); err == nil && o.MaxDead < 0 {
			err = errors.New("a count cannot be negative")
		}
		return err
	}
	parsers["max"] = func(v string) (err error) {
		if limit, err = strconv.Atoi(v); err == nil && (limit < 1 || limit > maxHeldItems) {
			err = fmt.Errorf("a caller may hold from 1 to %d items at a time", maxHeldItems)
		}
		return err
	}
	err := parseQuery(r, "?max=5&at_once=10&per_second=2.5&time_limit=10m&max_dead=1000", parsers)
	if err != nil {
		writeError(w, err)
		return
	}
	hs.consume(w, r, func(ctx context.Context, c *recipes.Client, cons *consumer) error {
		return recipes.NewQueue[json.RawMessage](c, r.PathValue("name"), o).Consume(ctx, limit, cons.handle)
	})
}

// consume starts a response whose lines are items. The context of do is cancelled once the caller has disconnected and
// all its items are settled.
func (hs *Holds) consume(w http.ResponseWriter, r *http.Request, do func(context.Context, *recipes.Client, *consumer) error) {
	hs.stream(w, r, firstLineDelay, func(c *recipes.Client, l *lineWriter, _ func()) error {
		cons := &consumer{hs: hs, caller: r.Context(), lines: l}
		ctx, cancel := context.WithCancel(context.WithoutCancel(r.Context()))
		defer cancel()
		defer context.AfterFunc(r.Context(), func() { cons.drain(); cancel() })()
		return do(ctx, c, cons)
	})
}

// drain waits until the caller holds no more items. The consumer must not stop earlier, since a
// failure is not counted after the consumer has stopped.
func (cons *consumer) drain() {
	cons.mu.Lock()
	cons.gone = true
	cons.mu.Unlock()
	cons.inflight.Wait()
}

func (cons *consumer) tryBegin() bool {
	cons.mu.Lock()
	defer cons.mu.Unlock()
	if cons.gone || cons.caller.Err() != nil {
		return false
	}
	cons.inflight.Add(1)
	return true
}

var errConsumerGone = errors.New("its consumer closed the connection, or died, before the item was settled")

// handle is the handler of a queue.
func (cons *consumer) handle(ctx context.Context, d *recipes.Delivery[json.RawMessage]) error {
	if !cons.tryBegin() {
		<-ctx.Done()
		return recipes.RetryAfter(0) // the caller never got it
	}
	defer cons.inflight.Done()
	return cons.deliver(ctx, &item{
		line: itemLine(d.Item, d.Fence()), fence: d.Fence(), guard: d, valid: d.Valid, finish: d.Settle, setResult: d.SetResult, setProgress: d.SetProgress,
	})
}

// deliver gives an item to the caller, and waits until the item is settled. An error says why the caller
// will never settle it.
func (cons *consumer) deliver(ctx context.Context, it *item) error {
	it.mutex, it.settled = make(chan struct{}, 1), make(chan struct{})
	it.stopped = make(chan struct{}, 1)
	id := cons.hs.register(cons.caller, it)
	defer func() { cons.hs.unregister(id, finishedItem{verdict: it.verdict, cause: context.Cause(ctx)}) }() // do not keep the item's value
	defer context.AfterFunc(ctx, cons.lines.enableTimeout)()
	err := cons.lines.send(it.line(id))
	if err == nil {
		select {
		case <-it.settled:
			return nil
		case <-cons.caller.Done():
		case <-ctx.Done():
			cons.sendStop(id, context.Cause(ctx))
			t := time.NewTimer(minValidity)
			defer t.Stop()
			select {
			case <-it.settled:
			case <-cons.caller.Done():
			case <-it.stopped:
			case <-t.C:
			}
		}
	}
	it.mutex <- struct{}{} // wait for a verdict that is being applied: it still counts
	defer func() { <-it.mutex }()
	it.expired = true
	if it.verdict != "" {
		return nil
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return errors.Join(it.finish(errConsumerGone), errConsumerGone) // record it now: after the consumer has stopped, it would not count
}

// sendStop notifies the caller that it has lost an item, or that the node is closing.
func (cons *consumer) sendStop(id string, cause error) {
	if cause == recipes.ErrReleased { // a run with a time limit has its verdict, which is being confirmed
		return
	}
	if p := permanentLossError(cause); p != nil {
		cons.lines.send(stopEvent{Event: "lost", Hold: id, Problem: p.Problem})
		return
	}
	if errors.Is(cause, recipes.ErrLost) {
		cons.lines.send(stopEvent{Event: "lost", Hold: id, Problem: problem.Problem{
			Code: "lost",
			What: "you no longer hold the item",
			Why:  cause.Error(),
			Do:   "stop the work on it; it is delivered again, here or elsewhere",
		}})
		return
	}
	cons.stopOnce.Do(func() {
		cons.lines.send(stopEvent{Event: "stop", Problem: problem.Problem{
			Code: "stop",
			What: "settle your items, and close the connection",
			Why:  cause.Error(),
			Do:   fmt.Sprintf("do so within %v, and request more items later", minValidity),
		}})
	})
}

// serveVerdict settles an item.
func (hs *Holds) serveVerdict(w http.ResponseWriter, r *http.Request) {
	verdict := r.PathValue("verdict")
	var why string
	var delay time.Duration
	parsers := map[string]func(string) error{}
	example := "/v1/holds/ID/" + verdict
	switch verdict {
	case "done":
	case "failed", "rejected":
		example = "?why=no%20such%20address"
		parsers["why"] = func(v string) error { why = v; return nil }
	case "later":
		example = "?delay=30s"
		parsers["delay"] = func(v string) (err error) { delay, err = parseNonNegativeDuration(v); return err }
	default:
		serveNoHold(w, r)
		return
	}
	if err := parseQuery(r, example, parsers); err != nil {
		writeError(w, err)
		return
	}
	hold := hs.find(r)
	var err error
	if verdict == "done" {
		err = attachResult(w, r, hold)
	} else {
		err = requireEmptyBody(w, r)
	}
	if err != nil {
		writeError(w, err)
		return
	}
	var result error
	switch verdict {
	case "failed":
		result = errors.New(cmp.Or(why, "the consumer reported that the item failed"))
	case "rejected":
		result = recipes.Reject(why)
	case "later":
		result = recipes.RetryAfter(delay)
	}
	switch it := hold.(type) {
	case *item:
		err = it.settle(verdict, result)
	case finishedItem:
		switch it.verdict {
		case verdict:
		case "":
			err = errNotHeld
			if permanentLossError(it.cause) != nil {
				err = it.cause
			}
		default:
			err = errSettled
		}
	default:
		err = errWrongHoldKind(it)
	}
	switch {
	case errors.Is(err, recipes.ErrUnknownOutcome):
		writeError(w, &problem.Error{Problem: problem.Problem{
			Code: "no-answer",
			What: "the cluster did not respond",
			Why:  err.Error(),
			Do:   "try again: it is safe to repeat",
		}, Err: recipes.ErrNoQuorum})
	case permanentLossError(err) != nil:
		writeError(w, permanentLossError(err))
	case errors.Is(err, recipes.ErrLost):
		writeError(w, &problem.Error{Problem: problem.Problem{
			Code: "lost",
			What: "you no longer hold the item",
			Why:  "the connection that delivered it has closed, or another consumer has it",
			Do:   "continue with the next item; this one is delivered again, here or elsewhere",
		}, Err: recipes.ErrLost})
	case err != nil:
		writeError(w, err)
	default:
		w.WriteHeader(http.StatusNoContent)
	}
}

// serveItem reports whether the caller still holds an item.
func serveItem(w http.ResponseWriter, it *item) {
	if !it.valid() {
		writeError(w, errNotHeld)
		return
	}
	web.WriteJSONLine(w, http.StatusOK, struct {
		Fence int64 `json:"fence"`
	}{it.fence})
}
