package appwall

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

// gRPC collects a request before any interceptor sees it, and its flow control bounds only each stream. So the
// frames are counted as they pass the connection.
const (
	// mostArriving limits the bytes of partly received requests. Above the limit, each connection that adds to them is
	// closed, unless it holds little itself.
	mostArriving = 256 << 20
	fewArriving  = 64 << 10
	streamBytes  = 4 << 10 // what a stream counts until its first request is whole

	// mostUnread limits the bytes of JSON answers that their callers have not read. Above the limit, the connection of
	// a further large answer is closed.
	mostUnread = 256 << 20
)

var errHoarding = errors.New("the application has too many bytes in incomplete requests or unread responses")

// A share is what one connection or request holds of a total.
type share struct {
	total *atomic.Int64
	own   int64
}

// add counts n more bytes, and reports whether they are within the bound.
func (s *share) add(n, most int64) bool {
	s.own += n
	return s.total.Add(n) <= most || s.own <= fewArriving
}

func (s *share) free() { s.add(-s.own, 0) }

type countingListener struct {
	net.Listener
	total     *atomic.Int64
	announced *bounds.Budget // see mostAnnounced
}

func (l countingListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	const preface = 24 // bytes before a client's first frame
	return &countingConn{Conn: c, announced: l.announced, held: share{total: l.total}, in: frames{left: preface}, streams: map[uint32]*request{}}, nil
}

// A countingConn follows the HTTP/2 frames of a connection, and counts the requests that have arrived in part.
type countingConn struct {
	net.Conn
	announced *bounds.Budget

	mu      sync.Mutex
	in, out frames
	streams map[uint32]*request // nil once closed
	held    share
}

// A request is the gRPC message that a stream is receiving.
type request struct {
	head  []byte // a flag and the length, in five bytes
	left  int    // bytes of it that have not come
	bytes int64  // what is counted for it

	announced int64  // what it has of mostAnnounced
	overwrite []byte // the rest of the stub that replaces it
}

// frames cuts one direction of a connection into frames.
type frames struct {
	head   []byte // nine bytes once it is whole
	left   int    // bytes of the payload that have not come
	pad    int    // of those, the padding; -1 while its length has not come
	stream uint32 // of a DATA frame; else 0
	ends   uint32 // the stream that has ended once this frame has
}

const (
	frameData, frameHeaders, frameReset = 0, 1, 3
	flagEndStream, flagPadded           = 1, 8
)

// scan parses the frames in b. It reports each stream that opens or ends, and the data in between.
func (f *frames) scan(b []byte, opens, ends func(uint32), data func(uint32, []byte)) {
	for len(b) > 0 {
		n := min(len(b), f.left)
		switch {
		case f.left == 0:
			n = min(len(b), 9-len(f.head))
			f.head = append(f.head, b[:n]...)
			if len(f.head) == 9 {
				f.begin(opens)
			}
		case f.pad < 0:
			n, f.pad = 1, int(b[0])
			f.left--
		default:
			if f.stream != 0 {
				data(f.stream, b[:max(0, min(n, f.left-f.pad))])
			}
			f.left -= n
		}
		b = b[n:]
		if f.left == 0 && f.ends != 0 {
			ends(f.ends)
			f.ends = 0
		}
	}
}

func (f *frames) begin(opens func(uint32)) {
	kind, flags, stream := f.head[3], f.head[4], binary.BigEndian.Uint32(f.head[5:])&(1<<31-1)
	*f = frames{head: f.head[:0], left: int(binary.BigEndian.Uint32(f.head) >> 8)}
	switch kind {
	case frameHeaders:
		opens(stream)
	case frameData:
		f.stream = stream
		if flags&flagPadded != 0 {
			f.pad = -1
		}
	}
	if kind == frameReset || (kind <= frameHeaders && flags&flagEndStream != 0) {
		f.ends = stream
	}
}

func (c *countingConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.streams == nil {
		return n, err
	}
	c.in.scan(b[:n], c.opens, c.ends, c.data)
	if !c.held.add(0, mostArriving) {
		return 0, errHoarding // gRPC then closes the connection
	}
	return n, err
}

// Write notes the streams that the server ends, since their callers need not end them too.
func (c *countingConn) Write(b []byte) (int, error) {
	c.mu.Lock()
	c.out.scan(b, func(uint32) {}, c.ends, func(uint32, []byte) {})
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

func (c *countingConn) count(r *request, n int64) {
	r.bytes += n
	c.held.add(n, 0)
}

func (c *countingConn) opens(stream uint32) {
	if c.streams[stream] == nil {
		c.streams[stream] = &request{}
		c.count(c.streams[stream], streamBytes)
	}
}

func (c *countingConn) ends(stream uint32) {
	if r := c.streams[stream]; r != nil {
		c.release(r)
		delete(c.streams, stream)
	}
}

func (c *countingConn) data(stream uint32, b []byte) {
	for r := c.streams[stream]; r != nil && len(b) > 0; {
		n := min(len(b), r.left)
		r.left -= n
		if len(r.head) < 5 {
			n = 1
			r.head = append(r.head, b[0])
			switch len(r.head) {
			case sizeByte + 1:
				c.announce(r)
			case 5:
				r.left = int(min(binary.BigEndian.Uint32(r.head[1:]), 1<<30))
			}
		}
		r.overwrite = r.overwrite[copy(b[:n], r.overwrite):]
		c.count(r, int64(n))
		if b = b[n:]; len(r.head) == 5 && r.left == 0 { // the other bounds apply from here on
			r.head = r.head[:0]
			c.release(r)
		}
	}
}

// A countingBody counts the body of a JSON request until its answer begins.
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
	if !b.ended && !b.held.add(int64(n), mostArriving) {
		return 0, errHoarding
	}
	return n, err
}

func (b *countingBody) free(ended bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.held.free()
	b.ended = ended
}

// A countingWriter counts a JSON answer until its caller has read it.
type countingWriter struct {
	http.ResponseWriter
	unread *atomic.Int64
	body   *countingBody
}

func (w countingWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func (w countingWriter) Write(b []byte) (int, error) {
	w.body.free(false)
	held, conn := share{total: w.unread}, http.NewResponseController(w.ResponseWriter)
	defer held.free()
	if !held.add(int64(min(len(b), mostAnswers/4)), mostUnread) {
		panic(http.ErrAbortHandler) // an answer that is cut short must not look whole
	}
	conn.SetWriteDeadline(time.Now().Add(frozenAfter))
	defer conn.SetWriteDeadline(time.Time{})
	return w.ResponseWriter.Write(b)
}

// counted serves a JSON request within the bounds on what is arriving and what is unread.
func (m *memory) counted(next http.Handler) http.Handler {
	return http.HandlerFunc(func(out http.ResponseWriter, r *http.Request) {
		body := &countingBody{ReadCloser: r.Body, held: share{total: &m.arriving}}
		defer body.free(true)
		r.Body = body
		next.ServeHTTP(countingWriter{out, &m.unread, body}, r)
	})
}
