package command

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/recipes"
)

func publishCommand(o Options) *cli.Command {
	return command(&cli.Command{
		Name: "publish", Usage: "add a message to a topic", ArgsUsage: "NAME VALUE",
		Description: pastedHelp + "\nA line is published as soon as it is read. Prints the ID of each message.\n\n" +
			"--keep, --bound and --bytes are stored, and apply to all publishers from then on.",
		Flags: askFlags(o, textFlag(),
			&cli.StringFlag{Name: "path", Usage: "publish the message under `PATH` within the topic, such as web/box1/errors"},
			&cli.StringFlag{Name: "id", Usage: "publish nothing if `ID` was published in the last ten minutes"},
			&cli.BoolFlag{Name: "wait", Usage: "wait until all named subscribers have handled the message; else exit with 3", DisableDefaultText: true},
			&cli.DurationFlag{Name: "keep", Usage: "no subscriber gets a message that is older than `D`, at least 1m"},
			&cli.IntFlag{Name: "bound", Usage: "the topic keeps up to `N` messages; the maximum is 100000"},
			&cli.StringFlag{Name: "bytes", Usage: "the topic keeps up to `SIZE` of messages in total, such as 512KiB; the maximum is 64MiB"}),
	}, runPublish)
}

func runPublish(c *call) error {
	name, err := c.name()
	if err != nil {
		return err
	}
	if err := c.refuseEmpty("path", "id", "bytes"); err != nil {
		return err
	}
	limits := recipes.TopicOptions{Keep: c.flags.Duration("keep"), Bound: c.flags.Int("bound")}
	if text := c.flags.String("bytes"); text != "" {
		if limits.Bytes = byteCount(text); limits.Bytes <= 0 {
			return c.usage("--bytes is "+quote(text), "it must be a whole number of bytes, KiB or MiB, such as 512KiB")
		}
	}
	ctx, cancel, err := c.withTimeout()
	if err != nil {
		return err
	}
	defer cancel()
	client, done, err := c.dial(ctx)
	if err != nil {
		return c.reach(ctx, "publish in topic "+quote(name), err)
	}
	defer done()
	t := recipes.NewTopic[json.RawMessage](client, name, limits)
	o := recipes.PublishOptions{Path: c.flags.String("path"), ID: c.flags.String("id")}
	var id string
	if c.arg(1) == "-" {
		id, err = c.publishLines(t, o)
	} else {
		var v json.RawMessage
		if v, err = c.pasted("message").word(c.arg(1)); err == nil {
			id, err = c.publish(t, v, o)
		}
	}
	if err != nil || id == "" || !c.flags.Bool("wait") {
		return err
	}
	return c.awaitHandled(t, id)
}

// byteCount reads a size such as 512KiB. It returns 0 if the text is not a size.
func byteCount(text string) int {
	text, unit := strings.ToLower(strings.TrimSpace(text)), 1
	if number, ok := strings.CutSuffix(text, "kib"); ok {
		text, unit = number, 1<<10
	} else if number, ok := strings.CutSuffix(text, "mib"); ok {
		text, unit = number, 1<<20
	}
	n, err := strconv.ParseUint(strings.TrimSpace(text), 10, 31)
	if err != nil {
		return 0
	}
	return int(min(n*uint64(unit), 1<<31-1))
}

// publish publishes v as one message within --timeout, and prints the message's ID.
func (c *call) publish(t *messages, v json.RawMessage, o recipes.PublishOptions) (string, error) {
	ctx, cancel, err := c.withTimeout()
	if err != nil {
		return "", err
	}
	defer cancel()
	id, err := t.Publish(ctx, v, o)
	var p *problem.Error
	switch {
	case err == nil:
		return id, c.printf("%s\n", id)
	case errors.As(err, &p) && errors.Is(err, recipes.ErrUnknownOutcome): // repeating the command could publish the message twice
		p.Do = strings.Replace(p.Do, "a PublishOptions.ID", "--id", 1)
	}
	return "", c.topicError(c.arg(0), err)
}

// publishLines publishes each line of stdin, one after the other, and returns the last ID.
func (c *call) publishLines(t *messages, o recipes.PublishOptions) (id string, err error) {
	type line struct {
		value json.RawMessage
		err   error
	}
	lines, ended := make(chan line), make(chan struct{})
	defer close(ended)
	go func() { // a read of stdin cannot be interrupted; this goroutine may end only with the process
		defer close(lines)
		for v, err := range c.pasted("message").lines(c.app.Reader) {
			select {
			case lines <- line{v, err}:
			case <-ended:
				return
			}
		}
	}()
	for n, given := 0, o.ID; ; n++ {
		select {
		case <-c.ctx.Done():
			return "", context.Cause(c.ctx)
		case l, more := <-lines:
			if !more || l.err != nil {
				return id, linesError(l.err)
			}
			if given != "" {
				o.ID = fmt.Sprint(given, "/", n)
			}
			if id, err = c.publish(t, l.value, o); err != nil {
				return "", err
			}
		}
	}
}

// linesError explains why reading stdin stopped. It returns nil at the end of the input.
func linesError(err error) error {
	var at *lineError
	if errors.Is(err, bufio.ErrTooLong) && errors.As(err, &at) {
		return failure(codeError, fmt.Sprintf("line %d is too large for a message; the lines before it were published", at.line),
			fmt.Sprintf("each line is a message, which may have at most %d bytes", maxValue), "keep the data in a file, and publish the file's name")
	}
	return err
}

func (c *call) awaitHandled(t *messages, id string) error {
	ctx, cancel, err := c.withTimeout()
	if err != nil {
		return err
	}
	defer cancel()
	err = t.Handled(ctx, id)
	var p *problem.Error
	if errors.As(err, &p) && errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, recipes.ErrNoQuorum) {
		return failure(codeFalse, "the message is published, but was not handled by all subscribers within "+c.flags.Duration("timeout").String(), p.Why,
			"check that the subscribers run: "+c.self("topic show "+problem.Name(c.arg(0))))
	}
	return c.topicError(c.arg(0), err)
}
