package recipes

import (
	"context"
	"errors"
	"fmt"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/recipes/internal/line"
	"github.com/quorate/quorate/recipes/internal/topiclog"
)

// Sentinel errors of the topics, for errors.Is.
var (
	// ErrNoSubscriber: a topic has no named subscriber, or none of that name.
	// Why: a subscriber is known from its first Subscribe until Forget.
	// Do: list the subscribers with `peer topic show NAME`.
	ErrNoSubscriber = errors.New("no such subscriber")
)

func (t *topic) showCommand() string { return "peer topic show " + problem.Name(t.name) }

func (t *topic) noSubscriberError(what string) error {
	return &problem.Error{Problem: problem.Problem{
		Code: "no-subscriber", What: what, Why: "a subscriber is known from its first start until it is forgotten", Do: "list the subscribers: " + t.showCommand(),
	}, Err: ErrNoSubscriber}
}

func (t *topic) takenError(subscriber, owner string) error {
	return &problem.Error{Problem: problem.Problem{
		Code: "subscriber-taken", What: fmt.Sprintf("subscriber %q of topic %q cannot be forgotten", subscriber, t.name), Why: owner + " is using that name", Do: "stop that process first",
	}, Err: ErrTaken}
}

// unreadable is the error for data that a newer version has written.
func (t *topic) unreadable(what, why string) error {
	return &problem.Error{Problem: problem.Problem{
		Code: "topic-format", What: fmt.Sprintf("%s of topic %q cannot be read", what, t.name), Why: why, Do: "use the newest version that runs in the cluster",
	}}
}

func (t *topic) idError(id, why string) error {
	return optionError(fmt.Sprintf("the message ID %.80q", id), why, "give one that a publish returned, or that a message had")
}

// notPublished returns the error for a message that is not in the topic, or may not be. began is when
// its call began.
func (t *topic) notPublished(ctx context.Context, began line.Instant, err error) error {
	unknown := errors.Is(err, ErrUnknownOutcome)
	if errors.Is(err, ErrClosed) && !unknown {
		return line.ClosedError()
	}
	p := problem.Problem{Code: "not-published", What: fmt.Sprintf("nothing was published in topic %q", t.name), Why: err.Error(), Do: "publish it again"}
	switch {
	case unknown:
		p.What = fmt.Sprintf("it is not known whether topic %q has got the message", t.name)
		p.Do = "look into the topic first, or publish with a PublishOptions.ID, which is safe to repeat"
	case errors.Is(err, ErrLost):
		p.Why, p.Do = "the lock or leadership of its guard is no longer held", "acquire that again first"
	case line.TooLarge(err):
		p.Do = "store the data elsewhere, and publish its location"
	case line.NoSpace(err):
		p.Do = line.MakeSpace
	}
	if ctx.Err() != nil && t.c.engine.Clock.Now()-began >= line.Instant(line.Silence) {
		err = errors.Join(err, ErrNoQuorum)
		p.Why += "; no majority of the members answers" + t.c.engine.WhoIsMissing()
	}
	return &problem.Error{Problem: p, Err: err}
}

// fullError is the error of a Publish whose context ended while it waited for space.
func (t *topic) fullError(ctx context.Context, largest string) error {
	p := problem.Problem{
		Code: "topic-full", What: fmt.Sprintf("nothing was published in topic %q", t.name),
		Why: "three quarters of the database are in use, history included, and topics leave the rest to locks and queues",
		Do:  "publish less, or give topics lower limits: peer topic ls",
	}
	if largest != "" {
		p.Why += "; the largest topics: " + largest
	}
	return &problem.Error{Problem: p, Err: errors.Join(ErrFull, endCause(ctx))}
}

func (t *topic) newerError(version int) error {
	return t.unreadable("a message", fmt.Sprintf("it has format %d, and this program knows %d", version, topiclog.Version))
}
