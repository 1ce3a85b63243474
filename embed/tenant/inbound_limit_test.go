//go:build full

package tenant

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync/atomic"
	"testing"
	"testing/iotest"

	"github.com/quorate/quorate/internal/bounds"
)

// wire is a connection that has received some bytes, and its listener.
type wire struct {
	net.Conn
	io.Reader
}

func (w wire) Read(b []byte) (int, error)  { return w.Reader.Read(b) }
func (w wire) Write(b []byte) (int, error) { return len(b), nil }
func (w wire) Close() error                { return nil }
func (w wire) Accept() (net.Conn, error)   { return w, nil }
func (w wire) Addr() net.Addr              { return nil }

func received(total *atomic.Int64, in io.Reader) (net.Conn, error) {
	c, _ := countingListener{wire{Reader: io.MultiReader(bytes.NewReader(make([]byte, 24)), in)}, total, new(bounds.Budget)}.Accept()
	_, err := io.Copy(io.Discard, c)
	return c, err
}

func frame(kind, flags byte, stream uint32, payload ...byte) []byte {
	head := append(binary.BigEndian.AppendUint32(nil, uint32(len(payload)))[1:], kind, flags)
	return append(binary.BigEndian.AppendUint32(head, stream), payload...)
}

// Only partly received requests count. Above the limit, only connections that buffer much are closed.
func TestInboundLimit(t *testing.T) {
	opened, half := frame(frameHeaders, 0, 1, 9, 9), frame(frameData, 0, 1, 0, 0, 0, 0, 4, 'a', 'b')
	for name, c := range map[string]struct {
		in, out []byte
		want    int64
	}{
		"half":               {slices.Concat(opened, half), nil, streamBytes + 7},
		"whole":              {slices.Concat(opened, half, frame(6, 1, 0, 1, 2), frame(frameData, 0, 1, 'c', 'd')), nil, 0},
		"padded, and a next": {slices.Concat(opened, half, frame(frameData, flagPadded, 1, 2, 'c', 'd', 0, 7, 7)), nil, 1},
		"ended":              {slices.Concat(opened, half, frame(frameData, flagEndStream, 1)), nil, 0},
		"reset":              {slices.Concat(opened, half, frame(frameReset, 0, 1, 0, 0, 0, 8)), nil, 0},
		"ended by the node":  {slices.Concat(opened, half), frame(frameHeaders, flagEndStream, 1, 9), 0},
	} {
		for _, in := range []io.Reader{bytes.NewReader(c.in), iotest.OneByteReader(bytes.NewReader(c.in))} {
			var total atomic.Int64
			conn, err := received(&total, in)
			conn.Write(c.out)
			if err != nil || total.Load() != c.want {
				t.Errorf("%s: %d bytes, %v", name, total.Load(), err)
			}
			conn.Close()
			if total.Load() != 0 {
				t.Errorf("%s: %d bytes are still counted", name, total.Load())
			}
		}
	}
	var total atomic.Int64
	total.Store(maxInboundBytes)
	if _, err := received(&total, bytes.NewReader(slices.Concat(opened, half))); err != nil {
		t.Errorf("a connection that holds little: %v", err)
	}
	large := frame(frameData, 0, 1, append([]byte{0, 0, 16, 0, 0}, make([]byte, smallShareBytes)...)...)
	if _, err := received(&total, bytes.NewReader(slices.Concat(opened, large))); err != errBufferLimit {
		t.Errorf("a connection that holds much: %v", err)
	}
}

func FuzzFrames(f *testing.F) {
	f.Add(slices.Concat(frame(frameHeaders, 0, 1), frame(frameData, flagPadded, 1, 200, 0, 0, 0, 0, 4), frame(frameData, flagPadded, 1)))
	f.Fuzz(func(t *testing.T, in []byte) {
		var total atomic.Int64
		conn, _ := received(&total, bytes.NewReader(in))
		held := total.Load()
		conn.Close()
		if held < 0 || total.Load() != 0 {
			t.Errorf("%d bytes, then %d", held, total.Load())
		}
	})
}

// Past their bounds, large JSON requests and responses fail, and small ones pass.
func TestUnreadJSON(t *testing.T) {
	for _, c := range []struct {
		arriving, unread int64
		size             int
		passes           bool
	}{{0, 0, 1 << 20, true}, {maxInboundBytes, maxUnreadBytes, 100, true}, {maxInboundBytes, 0, 1 << 20, false}, {0, maxUnreadBytes, 1 << 20, false}} {
		var m memoryBudgets
		m.inbound.Store(c.arriving)
		m.unread.Store(c.unread)
		out := httptest.NewRecorder()
		func() {
			defer func() {
				if err, _ := recover().(error); err != nil && !errors.Is(err, http.ErrAbortHandler) {
					t.Error(err)
				}
			}()
			m.limitHTTP(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if body, err := io.ReadAll(r.Body); err == nil {
					w.Write(body)
				}
			})).ServeHTTP(out, httptest.NewRequest("POST", "/", bytes.NewReader(make([]byte, c.size))))
		}()
		if (out.Body.Len() == c.size) != c.passes || m.inbound.Load() != c.arriving || m.unread.Load() != c.unread {
			t.Errorf("%+v: %d response bytes; %d and %d are counted", c, out.Body.Len(), m.inbound.Load(), m.unread.Load())
		}
	}
}
