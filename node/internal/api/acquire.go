package api

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"time"

	"github.com/quorate/quorate/internal/etcderr"
	"github.com/quorate/quorate/internal/observe"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/text"
	"github.com/quorate/quorate/recipes"
)

// An acquireFunc acquires a hold, such as a lock, calls work while it is held, and returns after the release.
type acquireFunc func(ctx context.Context, c *recipes.Client, work func(context.Context, *recipes.Held)) error

// stream starts a long-lived response if there is capacity, calls do, and finishes the response with its error.
func (hs *Holds) stream(w http.ResponseWriter, r *http.Request, first time.Duration, do func(c *recipes.Client, l *lineWriter, stopHeartbeat func()) error) {
	c := hs.Client()
	if c == nil {
		writeError(w, errStarting)
		return
	}
	if err := requireEmptyBody(w, r); err != nil {
		writeError(w, err)
		return
	}
	err := hs.Capacity.Serve(func() {
		l := newLineWriter(w)
		l.client = c
		defer l.close()
		if hs.Remote {
			defer context.AfterFunc(r.Context(), l.enableTimeout)() // a write to an unresponsive caller may block for ever
		}
		stopHeartbeat := l.startHeartbeat(first, event{Event: "waiting"})
		err := do(c, l, stopHeartbeat)
		l.enableTimeout()
		stopHeartbeat()
		if errors.Is(err, recipes.ErrClosed) {
			err = errClosing
		}
		ended := nodeCancelCause(r.Context())
		if ended != nil {
			err = ended
		}
		switch {
		case err == nil, r.Context().Err() != nil && ended == nil: // nothing to report, or the caller has gone
		case l.started.Load():
			l.send(stopEvent{Event: "lost", Problem: problemOf(err)})
		default:
			writeError(w, err)
		}
	})
	if err != nil {
		writeError(w, problem.Refuse(errHoldLimit, "holds", "too many holds",
			fmt.Sprintf("%d holds are open already, waiting ones included, which is the limit", cap(hs.Capacity)),
			"release some of them, or use the node of another machine"))
	}
}

// acquireAndHold lets the caller hold what do acquires, until the caller or the node releases it. first is the delay
// before the first line. An error during that delay is sent as an HTTP status, and a later one as a line.
func (hs *Holds) acquireAndHold(w http.ResponseWriter, r *http.Request, first time.Duration, do acquireFunc) {
	hs.stream(w, r, first, func(c *recipes.Client, l *lineWriter, stopHeartbeat func()) error {
		// A closed connection cancels only the wait for the hold. Once the hold is acquired,
		// hold.serve decides when it ends.
		parent, state := observe.FromHeader(r.Header)
		ctx, cancel := context.WithCancel(observe.Continue(context.WithoutCancel(r.Context()), parent, state))
		defer cancel()
		detach := context.AfterFunc(r.Context(), cancel)
		var h *hold
		err := do(ctx, c, func(ctx context.Context, what *recipes.Held) {
			detach()
			defer context.AfterFunc(ctx, l.enableTimeout)() // a caller that does not read must not delay the others
			stopHeartbeat()
			h = hs.add(r.Context(), what, l)
			h.serve(r.Context(), ctx)
		})
		if h == nil {
			return err
		}
		hs.remove(h, err)
		return nil
	})
}

// releaseTimeout is how long a caller waits for a release, which then continues in the background.
const releaseTimeout = 5 * time.Second

// runHeld calls work while h is held, and then releases h.
func runHeld(ctx context.Context, h *recipes.Held, work func(context.Context, *recipes.Held)) error {
	done, err := h.MarkInUse() // so that a closing node waits for the caller
	if err != nil {
		return err
	}
	defer done()
	work(h.Context(ctx), h)
	done()
	return releaseAndWait(ctx, h)
}

// releaseAndWait releases h, and waits until the release is confirmed.
func releaseAndWait(ctx context.Context, h *recipes.Held) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), releaseTimeout)
	defer cancel()
	return h.Release(ctx)
}

func (hs *Holds) serveLock(w http.ResponseWriter, r *http.Request) {
	var o struct {
		wait   waitPolicy
		shared bool
	}
	err := parseQuery(r, "?wait=30s&shared=true", map[string]func(string) error{
		"wait":   o.wait.parse,
		"shared": func(v string) (err error) { o.shared, err = strconv.ParseBool(v); return err },
	})
	if err != nil {
		writeError(w, err)
		return
	}
	hs.acquireAndHold(w, r, o.wait.initialDelay(), func(ctx context.Context, c *recipes.Client, work func(context.Context, *recipes.Held)) error {
		m := c.RWMutex(r.PathValue("name"), recipes.LockOptions{Owner: hs.Caller(r)})
		var lock func(context.Context) (*recipes.Held, error)
		switch {
		case o.shared && o.wait.never:
			lock = m.TryRLock
		case o.shared:
			lock = m.RLock
		case o.wait.never:
			lock = m.TryLock
		default:
			lock = m.Lock
		}
		h, err := o.wait.acquire(ctx, lock)
		if err != nil {
			return err
		}
		return runHeld(ctx, h, work)
	})
}

func (hs *Holds) serveCandidate(w http.ResponseWriter, r *http.Request) {
	o := recipes.ElectionOptions{Owner: hs.Caller(r)}
	value := ""
	err := parseQuery(r, "?value=box1&priority=5", map[string]func(string) error{
		"value":    func(v string) error { value = v; return requireNonEmpty(v) },
		"priority": func(v string) (err error) { o.Priority, err = strconv.Atoi(v); return err },
	})
	if err != nil {
		writeError(w, err)
		return
	}
	hs.acquireAndHold(w, r, firstLineDelay, func(ctx context.Context, c *recipes.Client, work func(context.Context, *recipes.Held)) error {
		var led *recipes.Held
		err := c.Election(r.PathValue("name"), o).Run(ctx, value, func(ctx context.Context, l *recipes.Leadership) error {
			led = l.Held
			work(ctx, led)
			return recipes.ErrStandDown
		})
		if led != nil { // Run does not report whether the release was confirmed
			err = releaseAndWait(ctx, led)
		}
		return err
	})
}

// waitPolicy is how long a caller is willing to wait, as set by ?wait=.
type waitPolicy struct {
	never   bool
	timeout time.Duration // 0 means no limit
}

func (p *waitPolicy) parse(v string) (err error) {
	if wait, err := strconv.ParseBool(v); err == nil && v != "1" { // "1" may be meant as one second, and not as true
		p.never = !wait
		return nil
	}
	if p.timeout, err = text.ParseDuration(v); err == nil && p.timeout <= 0 {
		err = errors.New("a wait must be longer than 0; use wait=false if you do not want to wait")
	}
	return err
}

// initialDelay returns the delay before the first line of the response. For a caller that does not wait the
// delay is long, so that a refusal comes as an HTTP status.
func (p waitPolicy) initialDelay() time.Duration {
	if p.never {
		return 2 * requestTimeout
	}
	return firstLineDelay
}

// acquire calls fn with the timeout that p allows.
func (p waitPolicy) acquire(ctx context.Context, fn func(context.Context) (*recipes.Held, error)) (*recipes.Held, error) {
	timeout := p.timeout
	if p.never {
		timeout = requestTimeout
	}
	tctx, cancel := context.WithCancel(ctx)
	if timeout > 0 {
		tctx, cancel = context.WithTimeout(ctx, timeout)
	}
	defer cancel()
	h, err := fn(tctx)
	timedOut := errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil
	switch {
	case err == nil:
		return h, nil
	case etcderr.Corrupt(err):
		return nil, &problem.Error{Problem: etcderr.CorruptProblem(), Err: err}
	case etcderr.Busy(err): // the lock may be free; a claim that may still arrive is withdrawn
		return nil, recipes.ErrBusy
	case timedOut && errors.Is(err, recipes.ErrNoQuorum):
		return nil, &problem.Error{Problem: problem.Problem{
			Code: "no-answer",
			What: "timed out checking whether the hold is available",
			Why:  reasonOf(err),
			Do:   "see who is missing: peer status",
		}, Err: recipes.ErrNoQuorum}
	case timedOut, errors.Is(err, recipes.ErrLocked):
		return nil, &problem.Error{Problem: problem.Problem{
			Code: "locked",
			What: "another client holds it",
			Why:  reasonOf(err),
			Do:   "try again later, or omit ?wait= to wait for it",
		}, Err: recipes.ErrLocked}
	}
	return nil, err
}

// reasonOf returns the reason, without the advice that applies only to Go programs.
func reasonOf(err error) string {
	if p, ok := errors.AsType[*problem.Error](err); ok {
		return p.Why
	}
	return err.Error()
}

var (
	errHoldLimit = errors.New("hold limit reached")
	errClosing   = &problem.Error{Problem: problem.Problem{
		Code: "closing",
		What: "the node is shutting down",
		Why:  "it is being stopped or restarted",
		Do:   "try again in a moment",
	}, Err: recipes.ErrClosed}
)
