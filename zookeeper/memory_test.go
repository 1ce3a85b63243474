package zookeeper

import (
	"context"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/space"
	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/zookeeper/internal/wire"
)

const large = 1_000_000

// A slowReader is a session that pings, and reads only when the test says so. The pipes of these tests have no
// buffers, so all that it has not read is in the port's memory.
type slowReader struct{ *client }

// A sharedPipe takes one write at a time. The lock of net.Pipe would stop the virtual clock.
type sharedPipe struct {
	net.Conn
	writing chan struct{}
}

func (p sharedPipe) Write(b []byte) (int, error) {
	p.writing <- struct{}{}
	defer func() { <-p.writing }()
	return p.Conn.Write(b)
}

func (p *testPort) slowReader() slowReader {
	s, sock := p.cluster, sharedPipe{p.dial(), make(chan struct{}, 1)}
	sock.Write(wire.Writer{}.ConnectRequest(wire.Handshake{Timeout: int32(testTimeout.Milliseconds())}))
	if _, err := wire.ReadPacket(sock, maxHandshakeBytes); err != nil {
		s.Fatal(err)
	}
	s.work.Go(func() {
		for err := error(nil); err == nil; _, err = sock.Write(wire.Writer{}.Request(-2, wire.Ping, nil)) {
			time.Sleep(testTimeout / 3)
		}
	})
	return slowReader{&client{sock: sock}}
}

// read consumes that many responses, pausing after each 32 KiB. It reports whether all arrived in order.
func (c slowReader) read(responses int, delay time.Duration) bool {
	for want := int32(1); want <= int32(responses); {
		var head [8]byte
		if _, err := io.ReadFull(c.sock, head[:]); err != nil {
			return false
		}
		r := wire.NewReader(head[:])
		for left := int64(r.Int32() - 4); left > 0; left -= 32 << 10 {
			io.CopyN(io.Discard, c.sock, min(left, 32<<10))
			if left > 32<<10 {
				time.Sleep(delay)
			}
		}
		if xid := r.Int32(); xid == want {
			want++
		} else if xid > 0 {
			return false
		}
	}
	return true
}

func isNormalEntry(ctx context.Context, key string) bool {
	return isEntry(ctx, key) && !space.MayUseReserve(ctx)
}

func TestWaitingWritesTakeBoundedMemory(t *testing.T) {
	testenv.Long(t)
	withCluster(t, 1, func(s *testCluster) {
		a := s.port("a")
		holder := a.connect()
		holder.do(create("/n", "", persistent), create("/lock", "", ephemeral))
		end := a.refuse(isNormalEntry)
		packet := wire.Writer{}.Request(1, wire.SetData, set("/n", strings.Repeat("x", large)).body)
		var taken atomic.Int64
		flood := func() {
			for range 80 {
				c := a.connect()
				c.noPings.Store(true)
				s.work.Go(func() {
					if _, err := c.sock.Write(packet); err == nil {
						taken.Add(1)
					}
				})
			}
			s.Elapse(time.Second)
		}
		const fits = sharedRequestBytes / large
		flood()
		if taken.Load() != fits {
			s.Errorf("the port has read %d large writes", taken.Load())
		}
		holder.do(get("/n"), remove("/lock")) // small requests continue

		s.Elapse(4 * testTimeout) // the sessions expire, and all their memory is free again
		taken.Store(0)
		flood()
		if taken.Load() != fits {
			s.Errorf("the port has read %d large writes of the next clients", taken.Load())
		}
		end()
	})
}

func TestSlowReadersWait(t *testing.T) {
	testenv.Long(t)
	for _, reqs := range [][]testRequest{
		{get("/n"), get("/n"), get("/n")},
		{set("/", ""), get("/n"), get("/n"), get("/n"), set("/", "")},
	} {
		withCluster(t, 1, func(s *testCluster) {
			a := s.port("a")
			c := a.connect()
			c.do(create("/n", strings.Repeat("x", large), persistent))
			end := a.refuse(isNormalEntry)
			var readers sync.WaitGroup
			for range 70 { // their responses are more than maxUnsent
				r := a.slowReader()
				r.send(reqs...)
				readers.Go(func() {
					time.Sleep(5 * time.Second)
					if !r.read(len(reqs), time.Second) {
						s.Error("a slow reader was closed")
					}
				})
			}
			end()
			s.Elapse(3 * time.Second)
			start := time.Now()
			c.do(get("/"), syncRequest)
			if time.Since(start) > 0 {
				s.Error("a small response has waited")
			}
			readers.Wait()
		})
	}
}

func TestSlowReaderWithFullQueueKeepsSession(t *testing.T) {
	withCluster(t, 1, func(s *testCluster) {
		a := s.port("a")
		a.connect().do(create("/n", strings.Repeat("x", 40<<10), persistent))
		r, reqs := a.slowReader(), slices.Repeat([]testRequest{get("/n")}, 2*maxQueuedRequests)
		s.work.Go(func() { r.send(reqs...) })
		if !r.read(len(reqs), 50*time.Millisecond) {
			s.Error("the reader was closed")
		}
	})
}

func TestStalledReadersAreEvicted(t *testing.T) {
	testenv.Long(t)
	withCluster(t, 1, func(s *testCluster) {
		a := s.port("a")
		c := a.connect()
		c.do(create("/n", strings.Repeat("x", large), persistent))
		patient := a.slowReader()
		patient.send(get("/n"))
		s.Elapse(5 * testTimeout)
		if !patient.read(1, 0) {
			s.Error("a reader was closed although nobody needed its memory")
		}
		for range 40 {
			a.slowReader().send(get("/n"), get("/n"))
		}
		s.Elapse(time.Second)
		start := time.Now()
		c.do(get("/n"))
		if time.Since(start) == 0 || time.Since(start) > testTimeout {
			s.Errorf("a large response has waited for %v", time.Since(start))
		}
	})
}

func TestEventsThatAreNotReadEndTheConnection(t *testing.T) {
	testenv.Long(t)
	withCluster(t, 1, func(s *testCluster) {
		a := s.port("a")
		c, path := a.connect(), "/"+strings.Repeat("p", 100_000)
		for range 70 {
			a.slowReader().send(testRequest{wire.AddWatch, wire.Writer{}.Text("/").Int32(1)})
		}
		c.do(create(path, "", persistent))
		c.do(slices.Repeat([]testRequest{set(path, "")}, 19)...)
		if got := a.mntrValue("zk_num_alive_connections"); got != fmt.Sprint(1+maxUnsent/(20*len(path))) {
			s.Errorf("%s connections are left, with 2 MB of events each", got)
		}
	})
}

func TestQueuedWritesDoNotBlockReads(t *testing.T) {
	withCluster(t, 1, func(s *testCluster) {
		a := s.port("a")
		c := a.connect()
		c.do(create("/n", strings.Repeat("x", large), persistent))
		a.refuse(isNormalEntry)
		for range 70 {
			a.connect().send(set("/", ""), get("/n"), set("/", ""))
		}
		s.Elapse(time.Second)
		c.do(get("/n"))
	})
}
