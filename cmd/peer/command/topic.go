package command

import (
	"context"
	"encoding/json"
	"errors"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/recipes"
)

func topicCommand(o Options) *cli.Command {
	return group(&cli.Command{
		Name:  "topic",
		Usage: "deliver each message to each subscriber, in order",
		Description: "A topic keeps its messages for 7 days, but keeps at most 10,000 messages or 16 MiB. A\n" +
			"named subscriber resumes where it stopped, even on another machine.",
	}, append([]*cli.Command{
		publishCommand(o),
		followCommand(o),
		topicReceiveCommand(o),
		command(&cli.Command{
			Name: "forget", Usage: "delete the stored position of a named subscriber", ArgsUsage: "NAME SUBSCRIBER",
			Description: "Use this for a subscriber that will not come back. Exits with 3 if there is no such\n" +
				"subscriber, or if a process is using its name.",
			Flags: askFlags(o),
		}, runForget),
		command(&cli.Command{
			Name: "purge", Usage: "drop all messages of a topic", ArgsUsage: "NAME",
			Description: "The limits and the subscribers stay. A subscriber is told how many messages it had not\n" +
				"read. Exits with 3 if there is no such topic.",
			Flags: askFlags(o),
		}, onTopic("purge topic ", (*messages).Purge)),
		command(&cli.Command{
			Name: "rm", Usage: "remove a topic with its messages, limits and subscribers", ArgsUsage: "NAME",
			Description: "The next publish begins a new topic of that name. Exits with 3 if there is no such\n" +
				"topic, or if a process is using the name of a subscriber.",
			Flags: askFlags(o),
		}, onTopic("remove topic ", (*messages).Remove)),
	}, topicNoun.commands(o)...)...)
}

// messages is a topic of raw JSON values, which is the type that the topic commands use.
type messages = recipes.Topic[json.RawMessage]

func runForget(c *call) error {
	return onTopic("forget a subscriber of topic ", func(t *messages, ctx context.Context) error { return t.Forget(ctx, c.arg(1)) })(c)
}

// onTopic returns the action of a command that makes one call on the topic NAME.
func onTopic(purpose string, do func(*messages, context.Context) error) func(*call) error {
	return func(c *call) error {
		name, err := c.name()
		if err != nil {
			return err
		}
		return c.withClient(purpose+quote(name), func(ctx context.Context, client *recipes.Client) error {
			return c.topicError(name, do(recipes.NewTopic[json.RawMessage](client, name), ctx))
		})
	}
}

// topicError adds an exit code, and advice for the command line, to the errors of a topic.
func (c *call) topicError(name string, err error) error {
	var p *problem.Error
	switch {
	case !errors.As(err, &p):
		return err
	case errors.Is(err, recipes.ErrName), errors.Is(err, recipes.ErrOption):
		return c.usage(p.What, p.Why+"; "+p.Do)
	case errors.Is(err, recipes.ErrNoSubscriber):
		return failure(codeFalse, p.What, p.Why, "list the subscribers: "+c.self("topic show "+problem.Name(name)))
	case errors.Is(err, recipes.ErrNoTopic):
		return failure(codeFalse, p.What, p.Why, "list the topics: "+c.self("topic ls"))
	case p.Code == "topic-in-use":
		return failure(codeFalse, p.What, p.Why, "stop that process first, or drop only the messages: "+c.self("topic purge "+problem.Name(name)))
	case errors.Is(err, recipes.ErrTaken):
		return failure(codeFalse, p.What, p.Why, p.Do)
	case errors.Is(err, recipes.ErrFull):
		return failure(codeError, p.What, p.Why, "publish less, give topics lower limits, or purge one: "+c.self("topic ls"))
	}
	return err
}

// refuseEmpty returns a usage error if one of the flags was given with an empty value. Otherwise
// the command would silently act as if the flag were not given.
func (c *call) refuseEmpty(flags ...string) error {
	for _, f := range flags {
		if c.flags.IsSet(f) && strings.TrimSpace(c.flags.String(f)) == "" {
			return c.usage("--"+f+" is empty", "an unset variable may be the cause")
		}
	}
	return nil
}
