package recipes

import (
	"context"
	"errors"
	"fmt"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/space"
	"github.com/quorate/quorate/internal/wildcard"
	"github.com/quorate/quorate/recipes/internal/line"
	"github.com/quorate/quorate/recipes/internal/topiclog"
)

// Sentinel errors of the topics, for errors.Is.
var (
	// ErrNoSubscriber: a topic has no named subscriber, or none of that name.
	// Why: a subscriber is known from its first Subscribe until Forget.
	// Do: list the subscribers with `peer topic show NAME`.
	ErrNoSubscriber = errors.New("no such subscriber")

	// ErrNoTopic: there is no topic of that name to purge or remove.
	// Why: a topic exists from its first message or subscriber until it is removed.
	// Do: list the topics with `peer topic ls`.
	ErrNoTopic = errors.New("no such topic")
)

func isNoTopic(err error) bool { return errors.Is(err, ErrNoTopic) }

func (t *topic) noTopicError() error {
	why := "a topic exists from its first message or subscriber until it is removed"
	if w := wildcard.Find(t.name); w != "" {
		why = fmt.Sprintf("%q is not a wildcard in the name of a topic", w)
	}
	return &problem.Error{Problem: problem.Problem{Code: "no-topic", What: fmt.Sprintf("there is no topic %q", t.name), Why: why, Do: "list the topics: peer topic ls"}, Err: ErrNoTopic}
}

// checkMeant refuses to read an unused topic whose name looks like a pattern. The reader would wait for ever.
func (t *topic) checkMeant(o topicOutline) error {
	w := wildcard.Find(t.name)
	if w == "" || !o.unused() {
		return nil
	}
	return &problem.Error{Problem: problem.Problem{
		Code: "name", What: fmt.Sprintf("there is no topic %q", t.name), Why: fmt.Sprintf("%q is not a wildcard in the name of a topic", w),
		Do: "name one topic, and choose among its messages by their paths, such as only web/+/errors; if this is the topic's name, publish in it first",
	}, Err: ErrName}
}

func (t *topic) inUseError(who string) error {
	return &problem.Error{Problem: problem.Problem{
		Code: "topic-in-use", What: fmt.Sprintf("topic %q was not removed", t.name), Why: who,
		Do: "stop that process first, or drop only the messages: peer topic purge " + problem.Name(t.name),
	}, Err: ErrTaken}
}

// busyError is the error of a Publish that was refused because too many others wait.
func (t *topic) busyError(why string) error {
	return &problem.Error{Problem: problem.Problem{Code: "busy", What: fmt.Sprintf("nothing was published in topic %q", t.name), Why: why, Do: line.TryLater}, Err: ErrBusy}
}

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
		p.Do, err = line.MakeSpace, errors.Join(space.Cause(err), err)
	case line.Busy(err) && ctx.Err() == nil:
		return t.busyError("more writes arrive than the members can apply")
	case line.Busy(err):
		p.Do = line.TryLater
		return &problem.Error{Problem: p, Err: err}
	}
	err = t.c.explainSilence(ctx, began, &p, err)
	return &problem.Error{Problem: p, Err: err}
}

// fullError is the error of a Publish whose context ended while it waited for space.
func (t *topic) fullError(ctx context.Context, largest string) error {
	p := problem.Problem{
		Code: "topic-full", What: fmt.Sprintf("nothing was published in topic %q", t.name),
		Why: "three quarters of the database are in use, or of the application's quota, history included, and topics leave the rest to locks and queues",
		Do:  "publish less, give topics lower limits, or purge one: peer topic ls",
	}
	if largest != "" {
		p.Why += "; the largest topics: " + largest
	}
	return &problem.Error{Problem: p, Err: errors.Join(ErrFull, endCause(ctx))}
}

func (t *topic) newerError(version int) error {
	return t.unreadable("a message", fmt.Sprintf("it has format %d, and this program knows %d", version, topiclog.Version))
}
