package rpc

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"sync"
)

// FilesProto is the ALPN protocol that a node requests at the cluster RPC port to fetch files. The
// connection then carries HTTP/1.1.
const FilesProto = "quorate-files/1"

// offerFiles hands connections for FilesProto to ServerConfig.Files. These connections no longer count against
// the limits of handshakeLimiter, so they cannot block cluster RPC requests.
func (s *Server) offerFiles(c *tls.Config) {
	if s.cfg.Files == nil {
		return
	}
	if s.srv.TLSNextProto == nil {
		s.srv.TLSNextProto = map[string]func(*http.Server, *tls.Conn, http.Handler){}
	}
	c.NextProtos = append(c.NextProtos, FilesProto)
	s.srv.TLSNextProto[FilesProto] = func(_ *http.Server, c *tls.Conn, _ http.Handler) {
		markAuthenticated(c)
		s.cfg.Files(filesConn{c, c.NetConn()})
	}
}

// Files connects to the cluster RPC at addr, for FilesProto.
func (cl *Client) Files(ctx context.Context, addr string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*Timeout)
	defer cancel()
	if advertised, err := netip.ParseAddrPort(addr); err == nil {
		addr = cl.chooseAddr(ctx, advertised).String()
	}
	raw, err := cl.dial(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	t := tls.Client(readAhead{raw, bufio.NewReaderSize(raw, filesBuffer)}, cl.tlsConfig(FilesProto))
	if err := t.HandshakeContext(ctx); err != nil {
		raw.Close()
		return nil, fmt.Errorf("connect to %s for files: %w", addr, err)
	}
	return filesConn{t, raw}, nil
}

// A filesConn closes without a TLS close alert, because sending one would block if the peer hangs.
type filesConn struct {
	net.Conn
	raw net.Conn
}

func (c filesConn) Close() error { return c.raw.Close() }

func (c filesConn) Write(p []byte) (n int, err error) {
	served, ok := c.raw.(*limitedConn)
	if !ok || len(p) <= tlsRecord {
		return c.Conn.Write(p)
	}
	served.records.begin(served.Conn)
	n, err = c.Conn.Write(p)
	return n, cmp.Or(err, served.records.flush())
}

// crypto/tls makes one system call for each record, and the kernel sends each record as a separate packet.
// For files, that costs more than the encryption. So several records are written and read at a time.
const (
	tlsRecord   = 16 << 10
	filesBuffer = 256 << 10
)

var recordBuffers = sync.Pool{New: func() any { return bufio.NewWriterSize(nil, filesBuffer) }}

// recordBatch buffers what TLS writes between the calls of begin and flush. It needs a lock, because TLS also
// writes during a Read.
type recordBatch struct {
	mu  sync.Mutex
	buf *bufio.Writer
}

func (r *recordBatch) write(to net.Conn, p []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.buf != nil {
		return r.buf.Write(p)
	}
	return to.Write(p)
}

func (r *recordBatch) begin(to net.Conn) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.buf == nil {
		r.buf = recordBuffers.Get().(*bufio.Writer)
		r.buf.Reset(to)
	}
}

func (r *recordBatch) flush() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.buf == nil {
		return nil
	}
	err := r.buf.Flush()
	r.buf.Reset(nil)
	recordBuffers.Put(r.buf)
	r.buf = nil
	return err
}

// readAhead reads a connection through a buffer.
type readAhead struct {
	net.Conn
	in *bufio.Reader
}

func (c readAhead) Read(p []byte) (int, error) { return c.in.Read(p) }
