package command

import (
	"bufio"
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

// maxInterruptibleRead is large, since each read needs a goroutine.
const maxInterruptibleRead = 256 << 10

// An interruptibleReader fails as soon as its context is cancelled, even during a read.
type interruptibleReader struct {
	ctx context.Context
	r   io.Reader
	buf []byte // an abandoned read must not write to the caller's
}

func newInterruptibleReader(ctx context.Context, r io.Reader) interruptibleReader {
	return interruptibleReader{ctx, r, make([]byte, maxInterruptibleRead)}
}

func (r interruptibleReader) Read(p []byte) (int, error) {
	if r.ctx.Err() != nil { // an abandoned read may still use buf
		return 0, context.Cause(r.ctx)
	}
	buf := r.buf[:min(len(p), len(r.buf))]
	n, err := interruptibly(r.ctx, func() (int, error) { return r.r.Read(buf) })
	if r.ctx.Err() != nil { // Ctrl-C also stops the writer of a pipe, which looks like the end of the input
		return 0, context.Cause(r.ctx)
	}
	return copy(p, buf[:n]), err
}

// stdin returns the standard input, for reads that stop at the first Ctrl-C.
func (c *call) stdin() io.Reader { return newInterruptibleReader(c.ctx, c.app.Reader) }

// openInput opens a file that may be a pipe, a terminal, or on a share that hangs. Opening and reading stop at the first
// Ctrl-C.
func (c *call) openInput(path string) (io.ReadCloser, error) {
	f, err := interruptibly(c.ctx, func() (*os.File, error) { return os.Open(path) })
	if err != nil {
		return nil, err
	}
	return struct {
		io.Reader
		io.Closer
	}{bufio.NewReaderSize(newInterruptibleReader(c.ctx, f), maxInterruptibleRead), f}, nil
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
