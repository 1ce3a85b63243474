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
	}, topicNoun.commands(o)...)...)
}

// messages is a topic of raw JSON values, which is the type that the topic commands use.
type messages = recipes.Topic[json.RawMessage]

func runForget(c *call) error {
	name, err := c.name()
	if err != nil {
		return err
	}
	return c.withClient("forget a subscriber of topic "+quote(name), func(ctx context.Context, client *recipes.Client) error {
		return c.topicError(name, recipes.NewTopic[json.RawMessage](client, name).Forget(ctx, c.arg(1)))
	})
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
	case errors.Is(err, recipes.ErrTaken):
		return failure(codeFalse, p.What, p.Why, p.Do)
	case errors.Is(err, recipes.ErrFull):
		return failure(codeError, p.What, p.Why, "publish less, or give topics lower limits: "+c.self("topic ls"))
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
