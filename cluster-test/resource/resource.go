// Package resource is an external store that a lock protects: a table of
// counters behind a unix socket. Each request comes with the fence of its lock,
// and is refused if the counter has seen a higher fence. Reads count too: a late write between the
// read and the write of the next holder would be lost otherwise. A counter has the name of its
// lock, which begins with the recipe and a slash.
package resource

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"

	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
)

// A Table keeps the counters. Simulated processes call it directly.
type Table struct {
	rec      *history.Recorder
	mu       sync.Mutex
	counters map[string]*counter
}

type counter struct{ fence, value int64 }

// NewTable returns a table that records what is written, in the order in which it was done.
func NewTable(rec *history.Recorder) *Table { return &Table{rec: rec, counters: map[string]*counter{}} }

// ErrFence says that a higher fence was there before.
var ErrFence = errors.New("refused: a later holder has been here")

// Do returns the counter's value. If kind is judge.Write, it first sets it.
func (t *Table) Do(kind, name string, fence, value int64) (int64, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	c := t.counters[name]
	if c == nil {
		c = &counter{}
		t.counters[name] = c
	}
	ok := fence >= c.fence
	if kind == judge.Write {
		recipe, _, _ := strings.Cut(name, "/")
		o := history.Op{Recipe: recipe, Kind: judge.Write, Name: name, Fence: fence, N: value, Result: history.No}
		if ok {
			c.value, o.Result = value, history.OK
		}
		t.rec.Note(o)
	}
	if !ok {
		return c.value, ErrFence
	}
	c.fence = fence
	return c.value, nil
}

// A Server offers a table to real processes.
type Server struct {
	l     net.Listener
	table *Table
	done  sync.WaitGroup

	mu    sync.Mutex
	conns map[net.Conn]struct{} // nil once closed
}

// Serve opens the socket of a new table.
func Serve(socket string, rec *history.Recorder) (*Server, error) {
	l, err := net.Listen("unix", socket)
	if err != nil {
		return nil, fmt.Errorf("open the resource: %w", err)
	}
	s := &Server{l: l, table: NewTable(rec), conns: map[net.Conn]struct{}{}}
	s.done.Go(func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			s.done.Go(func() { s.serve(c) })
		}
	})
	return s, nil
}

// Close ends all connections.
func (s *Server) Close() error {
	err := s.l.Close()
	s.mu.Lock()
	for c := range s.conns {
		c.Close()
	}
	s.conns = nil
	s.mu.Unlock()
	s.done.Wait()
	return err
}

func (s *Server) serve(c net.Conn) {
	defer c.Close()
	s.mu.Lock()
	if s.conns == nil {
		s.mu.Unlock()
		return
	}
	s.conns[c] = struct{}{}
	s.mu.Unlock()
	in := bufio.NewReader(c)
	for {
		var kind, name string
		var fence, value int64
		if _, err := fmt.Fscanf(in, "%s %q %d %d\n", &kind, &name, &fence, &value); err != nil {
			break
		}
		value, refused := s.table.Do(kind, name, fence, value)
		if _, err := fmt.Fprintf(c, "%d %t\n", value, refused == nil); err != nil {
			break
		}
	}
	s.mu.Lock()
	delete(s.conns, c)
	s.mu.Unlock()
}

// A Client is one connection to a Server. It does one request at a time.
type Client struct {
	mu sync.Mutex
	c  net.Conn
	in *bufio.Reader
}

// Dial connects to the server on that socket.
func Dial(socket string) (*Client, error) {
	c, err := net.Dial("unix", socket)
	if err != nil {
		return nil, fmt.Errorf("reach the resource: %w", err)
	}
	return &Client{c: c, in: bufio.NewReader(c)}, nil
}

// Do is [Table.Do].
func (c *Client) Do(kind, name string, fence, value int64) (int64, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, err := fmt.Fprintf(c.c, "%s %q %d %d\n", kind, name, fence, value); err != nil {
		return 0, err
	}
	var ok bool
	if _, err := fmt.Fscanf(c.in, "%d %t\n", &value, &ok); err != nil {
		if errors.Is(err, io.EOF) {
			err = io.ErrUnexpectedEOF
		}
		return 0, err
	}
	if !ok {
		return value, ErrFence
	}
	return value, nil
}

// Close ends the connection.
func (c *Client) Close() error { return c.c.Close() }
