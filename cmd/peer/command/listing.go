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

// maxListingBytes is how much output a listing holds back. Below that, a slow reader of stdout neither outlasts the
// history nor keeps a stream to the node open.
const maxListingBytes = 32 << 20

// A listing prints a list in parts while it is read, so that its memory is bounded.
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
		out := c.newListing(cancel)
		defer out.timer.Stop()
		err := read(ctx, client, out)
		out.flush()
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
		}
		return out.finish()
	})
}

// newListing returns a listing that calls onTimeout if a page takes longer than --timeout.
func (c *call) newListing(onTimeout func()) *listing {
	timeout := cmp.Or(c.flags.Duration("timeout"), math.MaxInt64)
	return &listing{c: c, timeout: timeout, timer: time.AfterFunc(timeout, onTimeout)}
}

// finish prints the rest of a complete list.
func (l *listing) finish() error {
	switch {
	case l.c.format() != "json":
	case l.count > 0:
		l.page.WriteString("\n]\n")
	default:
		l.page.WriteString("[]\n")
	}
	l.flush()
	return l.err
}

func (l *listing) addText(text string) {
	l.page.WriteString(text)
	l.count++
}

// addJSON adds v to an indented array, which finish closes.
func (l *listing) addJSON(v any) {
	var element bytes.Buffer
	l.err = cmp.Or(l.err, writeJSON(&element, v, "  "))
	separator := ",\n  "
	if l.count == 0 {
		separator = "[\n  "
	}
	l.addText(separator + string(bytes.ReplaceAll(bytes.TrimSpace(element.Bytes()), []byte("\n"), []byte("\n  "))))
}

// endPage reports whether the listing can continue.
func (l *listing) endPage() bool {
	if l.page.Len() >= maxListingBytes {
		l.flush()
	}
	l.timer.Reset(l.timeout)
	return l.err == nil
}

func (l *listing) flush() {
	l.timer.Stop()
	if l.err == nil {
		l.err = l.c.printf("%s", l.page.Bytes())
	}
	l.page.Reset()
}
