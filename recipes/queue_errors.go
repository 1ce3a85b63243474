package recipes

import (
	"context"
	"errors"
	"fmt"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/recipes/internal/line"
)

// Sentinel errors of the queues, for errors.Is.
var (
	// ErrOption: an option is not valid.
	// Why: it is below its minimum, or contradicts another; the text says which.
	// Do: change it, or leave it out.
	ErrOption = errors.New("option not acceptable")

	// ErrFull: a bounded queue has no room, or the database has none for topics.
	// Why: the queue has as many items as QueueOptions.Bound says; topics wait while three quarters of the database are in use.
	// Do: try again later; more consumers make room in a queue, and lower TopicOptions make room in
	// the database.
	ErrFull = errors.New("queue full")

	// ErrTaken: an item, a queue or a subscriber cannot be removed.
	// Why: a consumer is working on the item; the queue is in use; a process runs as that subscriber.
	// Do: wait until the item is settled, or end that process.
	ErrTaken = errors.New("item taken")

	// ErrNoItem: there is no item of that ID.
	// Why: it was settled or removed, or there never was one.
	// Do: list the items with Peek or DeadLetters.
	ErrNoItem = errors.New("no such item")
)

func fullError(queue string, bound int) error {
	return &problem.Error{Problem: problem.Problem{
		Code: "queue-full", What: fmt.Sprintf("queue %q has no room", queue), Why: fmt.Sprintf("it is bounded to %d items", bound), Do: "enqueue again later; more consumers make room faster",
	}, Err: ErrFull}
}

func takenError(queue, id, owner string) error {
	return &problem.Error{Problem: problem.Problem{
		Code: "item-taken", What: fmt.Sprintf("item %q of queue %q cannot be removed", id, queue), Why: owner + " is working on it", Do: "wait until it is settled, or stop that consumer",
	}, Err: ErrTaken}
}

func inUseError(queue, why, do string) error {
	return &problem.Error{Problem: problem.Problem{Code: "queue-in-use", What: fmt.Sprintf("queue %q was not removed", queue), Why: why, Do: do}, Err: ErrTaken}
}

func noItemError(what string) error {
	return &problem.Error{Problem: problem.Problem{
		Code: "no-item", What: what + ": there is none", Why: "it was settled or removed, or there never was one", Do: "list the items with Peek or DeadLetters",
	}, Err: ErrNoItem}
}

func optionError(what, why, do string) error {
	return &problem.Error{Problem: problem.Problem{Code: "option", What: what + " is refused", Why: why, Do: do}, Err: ErrOption}
}

// failed returns the error for a batch that is not in the queue, or may not be.
func (b *batch) failed(ctx context.Context, err error) error {
	if errors.Is(err, ErrClosed) && !errors.Is(err, ErrUnknownOutcome) {
		return line.ClosedError()
	}
	p := problem.Problem{Code: "not-enqueued", What: fmt.Sprintf("nothing was put into queue %q", b.q.name), Why: err.Error(), Do: "enqueue it again"}
	if b.later {
		p.What = fmt.Sprintf("only the first items were put into queue %q", b.q.name)
	}
	unknown, busy := errors.Is(err, ErrUnknownOutcome), line.Busy(err)
	switch {
	case busy && (unknown || b.doubt):
		err, unknown = errors.Join(ErrUnknownOutcome, errEarlierTry, ctx.Err()), true
		p.Why = errEarlierTry.Error()
	case busy:
		p.Code, p.Why, p.Do = "busy", "the cluster is overloaded: more writes arrive than its members can apply", line.TryLater
		err = errors.Join(ErrBusy, err)
	case errors.Is(err, ErrLost):
		p.Why, p.Do = "the lock or leadership of its guard is no longer held", "acquire that again first"
	case line.TooLarge(err):
		p.Why, p.Do = "an item may have 1 MiB, and the server has refused this one: "+p.Why, "store the data elsewhere, and enqueue its location"
	case line.NoSpace(err):
		p.Do, err = line.MakeSpace, line.Advised(err)
	}
	if unknown {
		p.What = fmt.Sprintf("it is not known whether queue %q has got the item", b.q.name)
		p.Do = "look into the queue first, or enqueue with an ItemOptions.ID, which is safe to repeat"
	}
	if !busy {
		err = b.q.c.explainSilence(ctx, b.began, &p, err)
	}
	return &problem.Error{Problem: p, Err: err}
}

// explainSilence adds to p and to err why a write that began then had no answer when ctx ended.
func (c *Client) explainSilence(ctx context.Context, began line.Instant, p *problem.Problem, err error) error {
	switch {
	case ctx.Err() == nil || c.engine.Clock.Now()-began < line.Instant(line.Silence):
		return err
	case !c.queueing.writes.answering(began) && !c.engine.Slow(began):
		p.Why += "; no majority of the members answers" + c.engine.WhoIsMissing()
		return errors.Join(err, ErrNoQuorum)
	}
	if p.Why += "; " + line.SlowToAnswer; errors.Is(err, ErrUnknownOutcome) {
		return err
	}
	p.Do = line.TryLater
	return errors.Join(err, ErrBusy)
}
