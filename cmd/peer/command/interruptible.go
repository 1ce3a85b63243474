package command

import (
	"context"
	"io"
	"os"

	"github.com/quorate/quorate/internal/wait"
)

// interruptibly returns the result of f, or the cause of ctx if that is cancelled first. Reading a
// terminal or opening a pipe cannot be cancelled, so f may then run until the process exits.
func interruptibly[T any](ctx context.Context, f func() (T, error)) (T, error) {
	return wait.RunDetached(ctx, make(chan struct{}, 1), f)
}

// An interruptibleReader fails as soon as its context is cancelled, even during a read.
type interruptibleReader struct {
	ctx context.Context
	r   io.Reader
}

func (r interruptibleReader) Read(p []byte) (int, error) {
	buf := make([]byte, min(len(p), 64<<10)) // an abandoned read must not write to p
	n, err := interruptibly(r.ctx, func() (int, error) { return r.r.Read(buf) })
	if r.ctx.Err() != nil { // Ctrl-C also stops the writer of a pipe, which looks like the end of the input
		return 0, context.Cause(r.ctx)
	}
	return copy(p, buf[:n]), err
}

// stdin returns the standard input, for reads that stop at the first Ctrl-C.
func (c *call) stdin() io.Reader { return interruptibleReader{c.ctx, c.app.Reader} }

// openInput opens a file that may be a pipe or a terminal. Opening and reading stop at the first Ctrl-C.
func (c *call) openInput(path string) (io.ReadCloser, error) {
	f, err := interruptibly(c.ctx, func() (*os.File, error) { return os.Open(path) })
	if err != nil {
		return nil, err
	}
	if fi, err := f.Stat(); err == nil && fi.Mode().IsRegular() {
		return regularInput{c.ctx, f}, nil
	}
	return struct {
		io.Reader
		io.Closer
	}{interruptibleReader{c.ctx, f}, f}, nil
}

// A regularInput checks its context between reads. They do not wait for a writer, so they need no goroutine and no copy.
type regularInput struct {
	ctx context.Context
	io.ReadCloser
}

func (r regularInput) Read(p []byte) (int, error) {
	if r.ctx.Err() != nil {
		return 0, context.Cause(r.ctx)
	}
	return r.ReadCloser.Read(p)
}

// readConfig reads a configuration file, which may be a pipe.
func (c *call) readConfig(path string) ([]byte, error) {
	return interruptibly(c.ctx, func() ([]byte, error) { return readConfig(path) })
}

// unlessInterrupted returns err, or the signal that caused it.
func (c *call) unlessInterrupted(err error) error {
	if c.ctx.Err() != nil {
		return context.Cause(c.ctx)
	}
	return err
}
