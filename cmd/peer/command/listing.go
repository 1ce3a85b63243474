package command

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"math"
	"time"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/recipes"
)

// A listing prints a list while it is read, so that its memory is that of one page.
type listing struct {
	c       *call
	timeout time.Duration
	timer   *time.Timer // cancels the read
	page    bytes.Buffer
	count   int   // elements so far
	err     error // the first error of the output
}

// withListing is withClient for a command that prints pages. --timeout limits the wait for each page, and does not run
// while the reader of stdout, such as a pager, is slow.
func (c *call) withListing(what string, read func(context.Context, *recipes.Client, *listing) error) error {
	return c.withClient(what, func(_ context.Context, client *recipes.Client) error {
		ctx, cancel := context.WithCancel(c.ctx)
		defer cancel()
		out := &listing{c: c, timeout: cmp.Or(c.flags.Duration("timeout"), math.MaxInt64)}
		out.timer = time.AfterFunc(out.timeout, cancel)
		defer out.timer.Stop()
		err := read(ctx, client, out)
		var coded *codedError
		var p *problem.Error
		switch {
		case out.err != nil:
			return out.err
		case errors.Is(err, recipes.ErrOption) && errors.As(err, &p):
			return c.usage(p.What, p.Why)
		case errors.As(err, &coded), errors.Is(err, recipes.ErrName):
			return err
		case err != nil:
			return c.requestError(ctx, what, err)
		case c.format() == "json" && out.count > 0:
			return c.printf("\n]\n")
		case c.format() == "json":
			return c.printf("[]\n")
		}
		return nil
	})
}

func (l *listing) addText(text string) {
	l.page.WriteString(text)
	l.count++
}

// addJSON adds v to an indented array, which withListing closes.
func (l *listing) addJSON(v any) {
	var element bytes.Buffer
	l.err = cmp.Or(l.err, writeJSON(&element, v, "  "))
	separator := ",\n  "
	if l.count == 0 {
		separator = "[\n  "
	}
	l.addText(separator + string(bytes.ReplaceAll(bytes.TrimSpace(element.Bytes()), []byte("\n"), []byte("\n  "))))
}

// flush prints the page, and reports whether the listing can continue.
func (l *listing) flush() bool {
	l.timer.Stop()
	defer l.timer.Reset(l.timeout)
	if l.err == nil {
		l.err = l.c.printf("%s", l.page.Bytes())
	}
	l.page.Reset()
	return l.err == nil
}
