package embed_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/embed/router"
	"github.com/quorate/quorate/internal/testenv"
)

// remoteSocketOf serves a member's remote clients on a Unix socket, and returns its dialer.
func remoteSocketOf(t *testing.T, m *embed.Member) func(context.Context) (net.Conn, error) {
	t.Helper()
	path := filepath.Join(testenv.ShortDir(t), "g")
	l, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	var serving sync.WaitGroup
	t.Cleanup(func() { l.Close(); serving.Wait() })
	serving.Go(func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			serving.Go(func() {
				defer c.Close()
				m.ServeProxy(c, func(bool) error { return nil })
			})
		}
	})
	return func(ctx context.Context) (net.Conn, error) { return (&net.Dialer{}).DialContext(ctx, "unix", path) }
}

type leaderQuery = func(context.Context) (uint64, error)

// singleRoute leads to one member. Its connection can be cut repeatedly.
type singleRoute struct {
	dial  func(context.Context) (net.Conn, error)
	mu    sync.Mutex
	conns []net.Conn
}

func (r *singleRoute) Dial(ctx context.Context) (net.Conn, error) {
	c, err := r.dial(ctx)
	r.mu.Lock()
	defer r.mu.Unlock()
	if err == nil {
		r.conns = append(r.conns, c)
	}
	return c, err
}

func (r *singleRoute) cut() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, c := range r.conns {
		c.Close()
	}
	r.conns = nil
}

func (r *singleRoute) Other(context.Context) (net.Conn, error) {
	return nil, errors.New("there is no other")
}
func (r *singleRoute) Leave()                                                    {}
func (r *singleRoute) Return(context.Context, func(net.Conn) bool)               {}
func (r *singleRoute) Lead(ctx context.Context, _ leaderQuery) (net.Conn, error) { return r.dial(ctx) }
func (r *singleRoute) RecheckLeader(context.Context, bool)                       {}

// hangingConn delivers nothing once the member hangs.
type hangingConn struct {
	net.Conn
	hangs  *atomic.Bool
	closed chan struct{}
	once   sync.Once
}

func (c *hangingConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if c.hangs.Load() {
		<-c.closed
		return 0, net.ErrClosed
	}
	return n, err
}

func (c *hangingConn) Close() error {
	c.once.Do(func() { close(c.closed) })
	return c.Conn.Close()
}

// hangingRoute leads to a member that may hang, and records leader queries.
type hangingRoute struct {
	singleRoute
	hangs   atomic.Bool
	queried chan struct{}
}

func (h *hangingRoute) Lead(ctx context.Context, _ leaderQuery) (net.Conn, error) {
	c, err := h.dial(ctx)
	if err != nil {
		return nil, err
	}
	return &hangingConn{Conn: c, hangs: &h.hangs, closed: make(chan struct{})}, nil
}

func (h *hangingRoute) RecheckLeader(context.Context, bool) {
	select {
	case h.queried <- struct{}{}:
	default:
	}
}

// A process that only renews a lease notices when the leader hangs.
func TestRemoteRenewal(t *testing.T) {
	t.Run("on the shared stream", func(t *testing.T) { renewalNoticesHang(t.Context(), t) })
	t.Run("on a stream of its own", func(t *testing.T) { renewalNoticesHang(clientv3.WithRequireLeader(t.Context()), t) })
}

func renewalNoticesHang(ctx context.Context, t *testing.T) {
	m := startReady(t, fastConfig(t))
	route := &hangingRoute{singleRoute: singleRoute{dial: remoteSocketOf(t, m)}, queried: make(chan struct{}, 1)}
	rc, err := router.NewRemote(route)
	if err != nil {
		t.Fatal(err)
	}
	defer rc.Close()
	rt := router.New()
	defer rt.Close()
	rt.PutRemote(rc)
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	l, err := rt.Client().Grant(ctx, 60)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := rt.Client().KeepAliveOnce(ctx, l.ID); err != nil {
		t.Fatal(err)
	}
	select {
	case <-route.queried: // the calls above were slow, on a busy machine
	default:
	}
	route.hangs.Store(true)
	go rt.Client().KeepAliveOnce(ctx, l.ID)
	select {
	case <-route.queried:
	case <-ctx.Done():
		t.Error("the client never checked whether the member still leads")
	}
}

// A watch delivers each event once and in order, across broken connections and the switch to a local member.
func TestRemoteWatch(t *testing.T) {
	m := startReady(t, fastConfig(t))
	route := &singleRoute{dial: remoteSocketOf(t, m)}
	rc, err := router.NewRemote(route)
	if err != nil {
		t.Fatal(err)
	}
	rt := router.New()
	defer rt.Close()
	rt.PutRemote(rc)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if _, err := rt.Client().Put(ctx, "k", "0"); err != nil {
		t.Fatal(err)
	}
	watched := rt.Client().Watch(ctx, "k", clientv3.WithCreatedNotify())
	if r := <-watched; !r.Created {
		t.Fatalf("the first response is %+v", r)
	}
	route.cut() // before any event, so clientv3 resumes from the revision before the watch
	const events = 300
	written := make(chan error, 1)
	go func() {
		for i := 1; i <= events; i++ {
			if _, err := m.Client().Put(ctx, "k", strconv.Itoa(i)); err != nil {
				written <- err
				return
			}
			switch {
			case i == events/2:
				rt.Put(m)
				if err := rc.Close(); err != nil {
					written <- err
					return
				}
			case i%10 == 0:
				route.cut()
			}
			time.Sleep(time.Millisecond)
		}
		written <- nil
	}()
	next := 1
	for next <= events {
		r, open := <-watched
		if !open || r.Err() != nil {
			t.Fatalf("the watch closed before event %d: %v", next, r.Err())
		}
		for _, e := range r.Events {
			if string(e.Kv.Value) != strconv.Itoa(next) {
				t.Fatalf("event %d is %s", next, e.Kv.Value)
			}
			next++
		}
	}
	if err := <-written; err != nil {
		t.Error(err)
	}
}

// A follower refuses a proxy node's write before it has any effect.
func TestRemoteClientWrites(t *testing.T) {
	ms := startCluster(t, 3)
	leads := leader(t, ms)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for i, m := range ms {
		kv, key := pb.NewKVClient(remoteClientOf(t, m)), fmt.Sprint("w", i)
		_, err := kv.Put(ctx, &pb.PutRequest{Key: []byte(key), Value: []byte("v")})
		r, rerr := kv.Range(ctx, &pb.RangeRequest{Key: []byte(key)})
		if rerr != nil {
			t.Fatal(rerr)
		}
		switch {
		case m == leads && (err != nil || r.Count != 1):
			t.Errorf("the leader: %v, %d keys", err, r.Count)
		case m != leads && (err == nil || !strings.Contains(err.Error(), "does not lead") || r.Count != 0):
			t.Errorf("a follower: %v, %d keys", err, r.Count)
		}
	}
}

// followerFirstRoute leads to a follower first.
type followerFirstRoute struct {
	singleRoute
	follower, leader func(context.Context) (net.Conn, error)
	lead             net.Conn // nil before the first connection
}

func (r *followerFirstRoute) Lead(ctx context.Context, _ leaderQuery) (c net.Conn, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.lead == nil {
		c, err = r.follower(ctx)
	} else {
		c, err = r.leader(ctx)
	}
	if err == nil {
		r.lead = c
	}
	return c, err
}

func (r *followerFirstRoute) RecheckLeader(_ context.Context, reconnect bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if reconnect {
		r.lead.Close()
	}
}

// A write that a follower rejects is transparently retried on the leader.
func TestRemoteRefusal(t *testing.T) {
	ms := startCluster(t, 3)
	leader(t, ms)
	var dialers []func(context.Context) (net.Conn, error)
	for _, m := range ms {
		dialers = append(dialers, remoteSocketOf(t, m))
	}
	to := func(leads bool) func(context.Context) (net.Conn, error) {
		return func(ctx context.Context) (net.Conn, error) {
			for i, m := range ms {
				if s := m.Status(); (s.Leader == s.ID) == leads {
					return dialers[i](ctx)
				}
			}
			return nil, errors.New("there is none")
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for i := range 50 {
		rc, err := router.NewRemote(&followerFirstRoute{singleRoute: singleRoute{dial: to(true)}, follower: to(false), leader: to(true)})
		if err != nil {
			t.Fatal(err)
		}
		rt := router.New()
		rt.PutRemote(rc)
		if _, err := rt.Client().Put(ctx, "k", strconv.Itoa(i)); err != nil {
			t.Errorf("write %d: %v", i, err)
		}
		rt.Close()
		if err := rc.Close(); err != nil {
			t.Error(err)
		}
	}
}

// An idle process connects anyway, so that its status shows which member serves it.
func TestRemoteConnects(t *testing.T) {
	dialed := make(chan struct{}, 1)
	rc, err := router.NewRemote(&singleRoute{dial: func(context.Context) (net.Conn, error) {
		select {
		case dialed <- struct{}{}:
		default:
		}
		return nil, errors.New("nobody is there")
	}})
	if err != nil {
		t.Fatal(err)
	}
	defer rc.Close()
	select {
	case <-dialed:
	case <-time.After(8 * time.Second): // the first probe is sent after ten
		t.Error("the client did not connect")
	}
}

// When a process has its own member again, its watches do not wait for the remote connection to be closed. The member
// behind that may die meanwhile.
func TestWatchReturnsToOwnMember(t *testing.T) {
	t.Parallel()
	other, own := startReady(t, fastConfig(t)), startReady(t, fastConfig(t)) // two clusters, so the remote connection never sees the write
	rc, err := router.NewRemote(&singleRoute{dial: remoteSocketOf(t, other)})
	if err != nil {
		t.Fatal(err)
	}
	rt := router.New()
	defer func() { rt.Close(); rc.Close() }()
	rt.PutRemote(rc)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	watched := rt.Client().Watch(ctx, "k")
	rt.Put(own)
	if _, err := own.Client().Put(ctx, "k", "v"); err != nil {
		t.Fatal(err)
	}
	if r := <-watched; len(r.Events) != 1 {
		t.Errorf("watch response: %+v", r)
	}
}
