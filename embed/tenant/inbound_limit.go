package tenant

import (
	"encoding/binary"
	"errors"
	"io"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/internal/bounds"
)

// gRPC buffers a request before any interceptor sees it, and its flow control bounds only each stream. So the frames
// are counted on the connection.
const (
	// maxInboundBytes limits the bytes of partly received requests. Above the limit, each connection that adds to them
	// is closed, unless it holds little itself.
	maxInboundBytes = 256 << 20
	smallShareBytes = 64 << 10
	streamBytes     = 4 << 10 // the cost of a stream until its first request is complete

	// maxUnreadBytes limits JSON responses that their callers have not read. Above the limit, a further large response
	// closes its connection.
	maxUnreadBytes = 256 << 20
)

var errBufferLimit = errors.New("the application has too many bytes in incomplete requests or unread responses")

// A share is what one connection or request holds of a total.
type share struct {
	total *atomic.Int64
	own   int64
}

// add counts n more bytes, and reports whether they are within the bound.
func (s *share) add(n, limit int64) bool {
	s.own += n
	return s.total.Add(n) <= limit || s.own <= smallShareBytes
}

func (s *share) free() { s.add(-s.own, 0) }

type countingListener struct {
	net.Listener
	total    *atomic.Int64
	reserved *bounds.Budget // see maxReservedBytes
}

func (l countingListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	const preface = 24 // bytes before a client's first frame
	return &countingConn{
		Conn:     c,
		reserved: l.reserved,
		held:     share{total: l.total},
		in:       frameScanner{remaining: preface},
		streams:  map[uint32]*partialRequest{},
	}, nil
}

// A countingConn parses the HTTP/2 frames of a connection, and counts the bytes of partly received requests.
type countingConn struct {
	net.Conn
	reserved *bounds.Budget

	mu      sync.Mutex
	in, out frameScanner
	streams map[uint32]*partialRequest // nil once closed
	held    share
}

// A partialRequest is the gRPC message that a stream is receiving.
type partialRequest struct {
	head      []byte // a flag and the length, in five bytes
	remaining int    // bytes
	bytes     int64  // what is counted for it

	reserved  int64  // its share of maxReservedBytes
	overwrite []byte // the rest of the stub that replaces it
}

// frameScanner splits one direction of a connection into frames.
type frameScanner struct {
	head       []byte // nine bytes once complete
	remaining  int    // bytes of the payload
	pad        int    // of those, the padding; -1 until its length is known
	stream     uint32 // of a DATA frame; else 0
	endsStream uint32 // the stream that ends with this frame
}

const (
	frameData    = 0
	frameHeaders = 1
	frameReset   = 3

	flagEndStream = 1
	flagPadded    = 8
)

// scan parses the frames in b. It reports each stream that opens or ends, and the data in between.
func (f *frameScanner) scan(b []byte, onOpen, onEnd func(uint32), onData func(uint32, []byte)) {
	for len(b) > 0 {
		n := min(len(b), f.remaining)
		switch {
		case f.remaining == 0:
			n = min(len(b), 9-len(f.head))
			f.head = append(f.head, b[:n]...)
			if len(f.head) == 9 {
				f.parseHeader(onOpen)
			}
		case f.pad < 0:
			n, f.pad = 1, int(b[0])
			f.remaining--
		default:
			if f.stream != 0 {
				onData(f.stream, b[:max(0, min(n, f.remaining-f.pad))])
			}
			f.remaining -= n
		}
		b = b[n:]
		if f.remaining == 0 && f.endsStream != 0 {
			onEnd(f.endsStream)
			f.endsStream = 0
		}
	}
}

func (f *frameScanner) parseHeader(onOpen func(uint32)) {
	kind := f.head[3]
	flags := f.head[4]
	stream := binary.BigEndian.Uint32(f.head[5:]) & (1<<31 - 1)
	*f = frameScanner{head: f.head[:0], remaining: int(binary.BigEndian.Uint32(f.head) >> 8)}
	switch kind {
	case frameHeaders:
		onOpen(stream)
	case frameData:
		f.stream = stream
		if flags&flagPadded != 0 {
			f.pad = -1
		}
	}
	if kind == frameReset || (kind <= frameHeaders && flags&flagEndStream != 0) {
		f.endsStream = stream
	}
}

func (c *countingConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.streams == nil {
		return n, err
	}
	c.in.scan(b[:n], c.onOpen, c.onEnd, c.onData)
	if !c.held.add(0, maxInboundBytes) {
		return 0, errBufferLimit // gRPC then closes the connection
	}
	return n, err
}

// Write tracks the streams that the server ends, since clients need not end them too.
func (c *countingConn) Write(b []byte) (int, error) {
	c.mu.Lock()
	c.out.scan(b, func(uint32) {}, c.onEnd, func(uint32, []byte) {})
	c.mu.Unlock()
	return c.Conn.Write(b)
}

func (c *countingConn) Close() error {
	c.mu.Lock()
	for _, r := range c.streams {
		c.release(r)
	}
	c.streams = nil
	c.mu.Unlock()
	return c.Conn.Close()
}

func (c *countingConn) count(r *partialRequest, n int64) {
	r.bytes += n
	c.held.add(n, 0)
}

func (c *countingConn) onOpen(stream uint32) {
	if c.streams[stream] == nil {
		c.streams[stream] = &partialRequest{}
		c.count(c.streams[stream], streamBytes)
	}
}

func (c *countingConn) onEnd(stream uint32) {
	if r := c.streams[stream]; r != nil {
		c.release(r)
		delete(c.streams, stream)
	}
}

func (c *countingConn) onData(stream uint32, b []byte) {
	for r := c.streams[stream]; r != nil && len(b) > 0; {
		n := min(len(b), r.remaining)
		r.remaining -= n
		if len(r.head) < 5 {
			n = 1
			r.head = append(r.head, b[0])
			switch len(r.head) {
			case sizeByte + 1:
				c.reserve(r)
			case 5:
				r.remaining = int(min(binary.BigEndian.Uint32(r.head[1:]), 1<<30))
			}
		}
		r.overwrite = r.overwrite[copy(b[:n], r.overwrite):]
		c.count(r, int64(n))
		b = b[n:]
		if len(r.head) == 5 && r.remaining == 0 { // the other bounds apply from here on
			r.head = r.head[:0]
			c.release(r)
		}
	}
}

// A countingBody counts the body of a JSON request until its response starts.
type countingBody struct {
	io.ReadCloser

	mu    sync.Mutex // the gateway reads a stream's body on a goroutine of its own
	held  share
	ended bool
}

func (b *countingBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.ended && !b.held.add(int64(n), maxInboundBytes) {
		return 0, errBufferLimit
	}
	return n, err
}

func (b *countingBody) free(ended bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.held.free()
	b.ended = ended
}

// A countingWriter counts a JSON response until its caller has read it.
type countingWriter struct {
	http.ResponseWriter
	unread *atomic.Int64
	body   *countingBody
}

func (w countingWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func (w countingWriter) Write(b []byte) (int, error) {
	w.body.free(false)
	held := share{total: w.unread}
	conn := http.NewResponseController(w.ResponseWriter)
	defer held.free()
	if !held.add(int64(min(len(b), maxResponseBytes/4)), maxUnreadBytes) {
		panic(http.ErrAbortHandler) // a truncated response must not look complete
	}
	conn.SetWriteDeadline(time.Now().Add(idleClientTimeout))
	defer conn.SetWriteDeadline(time.Time{})
	return w.ResponseWriter.Write(b)
}

// limitHTTP applies maxInboundBytes and maxUnreadBytes to JSON requests.
func (m *memoryBudgets) limitHTTP(next http.Handler) http.Handler {
	return http.HandlerFunc(func(out http.ResponseWriter, r *http.Request) {
		body := &countingBody{ReadCloser: r.Body, held: share{total: &m.inbound}}
		defer body.free(true)
		r.Body = body
		next.ServeHTTP(countingWriter{out, &m.unread, body}, r)
	})
}
