package recipes

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/quorate/quorate/internal/etcderr"
	"github.com/quorate/quorate/internal/observe"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/recipes/internal/backlog"
	"github.com/quorate/quorate/recipes/internal/session"
	"github.com/quorate/quorate/recipes/internal/topiclog"
)

var errHandlerDied error = observe.Failure{Err: errors.New("the process that was handling it has died, or has lost the subscriber's name"), Died: true}

// A messageRun is a subscriber's attempts at one message. internal/topiclog/DESIGN.md has the rules.
type messageRun struct {
	m         topiclog.Message
	after     topiclog.Checkpoint // once the message is done
	failures  int                 // in all processes
	streak    int                 // decides the backoff, so it includes the faults of the store
	diedAt    int64               // see topiclog.Attempts
	suspect   bool                // an earlier term has stopped at the message, or may have crashed at it
	undecoded bool                // its last attempt has failed with an undecodedError
}

// isRecorded reports whether each attempt is stored before it begins.
func (run *messageRun) isRecorded() bool { return run.suspect || run.failures > 0 }

func (run *messageRun) attempts(running bool) topiclog.Attempts {
	return topiclog.Attempts{Open: true, Next: run.m.Position.ID(), Failures: run.failures, Running: running, DiedAt: run.diedAt}
}

// remainingBackoff returns what is left of the pause after a death. The pause outlasts the term that began it, so that
// restarts neither shorten it nor begin it again. One death is probably not the message's fault, and causes none.
func (run *messageRun) remainingBackoff() time.Duration {
	if run.diedAt == 0 || run.failures < 2 {
		return 0
	}
	full := topicBackoff(run.failures)
	return full - min(max(time.Since(time.UnixMilli(run.diedAt)), 0), full) // another machine's clock may be wrong
}

// isStoreFault reports whether a failure is a problem of its own, and says nothing about the message.
func isStoreFault(err error) bool { return session.IsNoSpace(err) || etcderr.Corrupt(err) }

// resumeAttempts continues with what earlier terms have stored about the message, and counts a call that never returned.
func (s *subscription) resumeAttempts(cp *checkpointer, run *messageRun, stored topiclog.Attempts) backlog.Verdict {
	if stored.Next == "" || stored.Next != run.m.Position.ID() {
		return backlog.Verdict{Action: backlog.Retry}
	}
	run.failures, run.streak, run.diedAt = stored.Failures, stored.Failures, stored.DiedAt
	run.suspect = true // so the checkpoint keeps naming it
	if !stored.Running {
		s.reportStuck(cp.last())
		pause := run.remainingBackoff()
		if pause >= time.Second {
			s.t.c.engine.Log.Warn("the subscriber pauses, since processes have died or disconnected at its next message",
				"topic", s.t.name, "subscriber", s.name, "id", stored.Next, "pause", pause.Round(time.Second))
		}
		return backlog.Verdict{Action: backlog.Retry, Delay: pause}
	}
	s.work = observe.Work{Number: run.m.Number, Attempt: run.failures + 1, Fence: cp.held.fence}
	return s.applyVerdict(cp, run, s.classify(run, errHandlerDied, false), errHandlerDied)
}

// runAttempt calls the handler once. An error ends the term.
func (s *subscription) runAttempt(ctx, handlerCtx, storeCtx context.Context, cp *checkpointer, run *messageRun) (v backlog.Verdict, err error) {
	// A caller that disconnects after each message has one death at the next, and should not wait for other subscribers.
	isolated := run.diedAt != 0 && (run.failures > 1 || s.t.c.topicState.limitsAttempts.Load())
	if isolated {
		defer s.t.c.topicState.isolate(ctx, s.owner)()
	}
	if err := cp.recordCall(ctx, storeCtx, run); err != nil {
		return v, err
	}
	if run.isRecorded() && cp.lastStored().Position.Compare(run.m.Position) >= 0 { // by Skip
		cp.advance(run.after, false)
		return backlog.Verdict{Action: backlog.Done}, nil
	}
	s.observer.Begin(&s.work, run.m.Trace, run.m.TraceState)
	ops, err := s.call(s.work.Context(handlerCtx), cp.held, run.m, s.work.Attempt)
	if err == nil && len(ops) > 0 {
		if err = cp.store(storeCtx, run.after, ops); err != nil && !session.IsRejected(err) {
			s.observer.End(&s.work, err)
			cp.setUnconfirmed(err)
			return v, err
		}
	}
	_, run.undecoded = errors.AsType[undecodedError](err)
	v = s.classify(run, err, handlerCtx.Err() != nil)
	s.observer.End(&s.work, failureOf(v))
	v = s.applyVerdict(cp, run, v, err)
	if isolated || (v.Action == backlog.Retry && run.isRecorded()) {
		cp.flush(storeCtx) // or a crash from now on would count against this call; the flusher repeats a failed write
	}
	if errors.Is(err, errUndecodable) {
		return v, err
	}
	return v, nil
}

// classify turns the result of an attempt into a verdict. stopped means that the handler's context was cancelled.
func (s *subscription) classify(run *messageRun, err error, stopped bool) backlog.Verdict {
	if err == nil {
		return backlog.Verdict{Action: backlog.Done}
	}
	policy := backlog.RetryPolicy{MaxAttempts: s.maxAttempts}
	if isStoreFault(err) || errors.Is(err, errUndecodable) {
		policy.MaxAttempts = 0
	}
	_, counts := errors.AsType[observe.Failure](err)
	return backlog.Classify(err, run.failures+1, stopped && !counts, policy)
}

// applyVerdict records an attempt whose result was err. It returns v with the delay before the next attempt.
func (s *subscription) applyVerdict(cp *checkpointer, run *messageRun, v backlog.Verdict, err error) backlog.Verdict {
	s.observer.Count(resultOf(v))
	switch {
	case v.Action == backlog.Dead:
		run.after.Rejected++
		s.warn(run.m, "rejected", "is skipped", v.Why)
		fallthrough
	case v.Action == backlog.Done:
		cp.advance(run.after, true)
		return v
	case errors.Is(err, errUndecodable):
		cp.setAttempts(run.attempts(false)) // names the message for Skip
		s.recordUnreadable(cp.last())
		s.warn(run.m, "failed", "has failed", err.Error())
		return v
	case !v.Uncounted:
		run.streak++
		v.Delay = topicBackoff(run.streak)
		if !isStoreFault(err) {
			run.failures++
			run.diedAt = 0
		}
		if f, _ := errors.AsType[observe.Failure](err); f.Died {
			run.diedAt = time.Now().UnixMilli()
			v.Delay = run.remainingBackoff()
		}
		s.warn(run.m, "failed", "has failed", v.Why, "pause", v.Delay.Round(time.Second))
	}
	if run.failures == 0 {
		cp.setAttempts(topiclog.Attempts{Open: true})
		return v
	}
	cp.setAttempts(run.attempts(false))
	s.reportStuck(cp.last())
	return v
}

// recordCall stores what the next process must know if this one dies in the handler. For a healthy subscriber that is
// one write in a term. It returns an error if the handler must not be called.
func (cp *checkpointer) recordCall(ctx, storeCtx context.Context, run *messageRun) error {
	next := topiclog.Attempts{Open: true}
	if run.isRecorded() {
		next = run.attempts(true)
	} else if cp.lastStored().Attempts == next {
		return nil
	}
	before := cp.last().Attempts
	cp.setAttempts(next)
	err := cp.flush(storeCtx)
	if err == nil || session.IsRejected(err) { // a full store must not stop the subscriber any earlier
		err = cp.throttle(ctx)
	}
	if err != nil {
		cp.setAttempts(before)
	}
	return err
}

// isolate lets the messages at which a process has died run one at a time among the subscribers of one owner. Otherwise
// the message that kills the process would use up the attempts of the others. It waits for a limited time, since one
// handler may wait for another.
func (ts *topicState) isolate(ctx context.Context, owner string) (release func()) {
	ctx, cancel := context.WithTimeout(ctx, maxTopicBackoff)
	defer cancel()
	for released := make(chan struct{}); ; {
		other, taken := ts.isolated.LoadOrStore(owner, released)
		if !taken {
			return func() { ts.isolated.Delete(owner); close(released) }
		}
		select {
		case <-other.(chan struct{}):
		case <-ctx.Done():
			return func() {}
		}
	}
}

// awaitRetry waits for delay, or until a message that has failed is skipped. It returns false if ctx is done first.
func (s *subscription) awaitRetry(ctx context.Context, cp *checkpointer, run *messageRun, delay time.Duration) bool {
	if run.undecoded {
		delay = min(delay, s.t.remainingWait(run.m))
	} else if run.failures == 0 || delay <= time.Second {
		return wait.Sleep(ctx, delay)
	}
	var watching sync.WaitGroup
	defer watching.Wait()
	paused, cancel := context.WithTimeout(ctx, delay)
	defer cancel()
	if run.undecoded {
		watching.Go(func() {
			for range s.t.cache.Watch(paused) {
				if s.t.remainingWait(run.m) == 0 {
					cancel()
				}
			}
		})
	}
	keys := s.t.keysUnder(cp.key)
	for range keys.cache.Watch(paused) {
		value, _ := keys.Get(cp.key)
		if stored, err := topiclog.DecodeCheckpoint(value); err == nil && stored.Position == run.m.Position {
			break
		}
	}
	return ctx.Err() == nil
}
