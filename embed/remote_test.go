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
	"github.com/quorate/quorate/embed/clientslot"
	"github.com/quorate/quorate/internal/testenv"
)

// remoteSocketOf serves a member's remote clients at a socket, and returns how to connect to it.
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
				m.ServeGuest(c, func(bool) error { return nil })
			})
		}
	})
	return func(ctx context.Context) (net.Conn, error) { return (&net.Dialer{}).DialContext(ctx, "unix", path) }
}

type leaderQuery = func(context.Context) (uint64, error)

// singleRoute leads to one member. Its connection can be cut repeatedly.
type singleRoute struct {
	dial func(context.Context) (net.Conn, error)
	mu   sync.Mutex
	now  []net.Conn
}

func (o *singleRoute) Dial(ctx context.Context) (net.Conn, error) {
	c, err := o.dial(ctx)
	o.mu.Lock()
	defer o.mu.Unlock()
	if err == nil {
		o.now = append(o.now, c)
	}
	return c, err
}

func (o *singleRoute) cut() {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, c := range o.now {
		c.Close()
	}
	o.now = nil
}

func (o *singleRoute) Other(context.Context) (net.Conn, error) {
	return nil, errors.New("there is no other")
}
func (o *singleRoute) Leave()                                                    {}
func (o *singleRoute) Return(context.Context, func(net.Conn) bool)               {}
func (o *singleRoute) Lead(ctx context.Context, _ leaderQuery) (net.Conn, error) { return o.dial(ctx) }
func (o *singleRoute) Look(context.Context, bool)                                {}

// hangingConn delivers nothing once the member hangs.
type hangingConn struct {
	net.Conn
	hangs *atomic.Bool
	ended chan struct{}
	once  sync.Once
}

func (c *hangingConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if c.hangs.Load() {
		<-c.ended
		return 0, net.ErrClosed
	}
	return n, err
}

func (c *hangingConn) Close() error {
	c.once.Do(func() { close(c.ended) })
	return c.Conn.Close()
}

// hangingRoute leads to a member that may hang, and records leader queries.
type hangingRoute struct {
	singleRoute
	hangs  atomic.Bool
	looked chan struct{}
}

func (h *hangingRoute) Lead(ctx context.Context, _ leaderQuery) (net.Conn, error) {
	c, err := h.dial(ctx)
	if err != nil {
		return nil, err
	}
	return &hangingConn{Conn: c, hangs: &h.hangs, ended: make(chan struct{})}, nil
}

func (h *hangingRoute) Look(context.Context, bool) {
	select {
	case h.looked <- struct{}{}:
	default:
	}
}

// A process that only renews a lease notices when the leader hangs.
func TestUplinkRenewal(t *testing.T) {
	t.Run("on the shared stream", func(t *testing.T) { renewalNoticesHang(t.Context(), t) })
	t.Run("on a stream of its own", func(t *testing.T) { renewalNoticesHang(clientv3.WithRequireLeader(t.Context()), t) })
}

func renewalNoticesHang(ctx context.Context, t *testing.T) {
	m := startReady(t, fastConfig(t))
	way := &hangingRoute{singleRoute: singleRoute{dial: remoteSocketOf(t, m)}, looked: make(chan struct{}, 1)}
	u, err := clientslot.NewUplink(way)
	if err != nil {
		t.Fatal(err)
	}
	defer u.Close()
	seat := clientslot.New()
	defer seat.Close()
	seat.PutUplink(u)
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	l, err := seat.Client().Grant(ctx, 60)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := seat.Client().KeepAliveOnce(ctx, l.ID); err != nil {
		t.Fatal(err)
	}
	select {
	case <-way.looked: // the calls above were late, on a busy machine
	default:
	}
	way.hangs.Store(true)
	go seat.Client().KeepAliveOnce(ctx, l.ID)
	select {
	case <-way.looked:
	case <-ctx.Done():
		t.Error("nobody asks whether that member still leads")
	}
}

// A watch delivers each event once and in order, across broken connections and the switch to a local member.
func TestUplinkWatch(t *testing.T) {
	m := startReady(t, fastConfig(t))
	way := &singleRoute{dial: remoteSocketOf(t, m)}
	u, err := clientslot.NewUplink(way)
	if err != nil {
		t.Fatal(err)
	}
	seat := clientslot.New()
	defer seat.Close()
	seat.PutUplink(u)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if _, err := seat.Client().Put(ctx, "k", "0"); err != nil {
		t.Fatal(err)
	}
	watched := seat.Client().Watch(ctx, "k", clientv3.WithCreatedNotify())
	if r := <-watched; !r.Created {
		t.Fatalf("it begins with %+v", r)
	}
	way.cut() // before any event: clientv3 then begins again with the one before the watch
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
				seat.Put(m)
				if err := u.Close(); err != nil {
					written <- err
					return
				}
			case i%10 == 0:
				way.cut()
			}
			time.Sleep(time.Millisecond)
		}
		written <- nil
	}()
	next := 1
	for next <= events {
		r, open := <-watched
		if !open || r.Err() != nil {
			t.Fatalf("the watch ended before event %d: %v", next, r.Err())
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
	lead             net.Conn // nil until there was one
}

func (w *followerFirstRoute) Lead(ctx context.Context, _ leaderQuery) (c net.Conn, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.lead == nil {
		c, err = w.follower(ctx)
	} else {
		c, err = w.leader(ctx)
	}
	if err == nil {
		w.lead = c
	}
	return c, err
}

func (w *followerFirstRoute) Look(_ context.Context, anew bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if anew {
		w.lead.Close()
	}
}

// A write that a follower has refused is made on the leader. Its caller hears nothing of that.
func TestUplinkRefusal(t *testing.T) {
	ms := startCluster(t, 3)
	leader(t, ms)
	var doors []func(context.Context) (net.Conn, error)
	for _, m := range ms {
		doors = append(doors, remoteSocketOf(t, m))
	}
	to := func(leads bool) func(context.Context) (net.Conn, error) {
		return func(ctx context.Context) (net.Conn, error) {
			for i, m := range ms {
				if s := m.Status(); (s.Leader == s.ID) == leads {
					return doors[i](ctx)
				}
			}
			return nil, errors.New("there is none")
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for i := range 50 {
		u, err := clientslot.NewUplink(&followerFirstRoute{singleRoute: singleRoute{dial: to(true)}, follower: to(false), leader: to(true)})
		if err != nil {
			t.Fatal(err)
		}
		seat := clientslot.New()
		seat.PutUplink(u)
		if _, err := seat.Client().Put(ctx, "k", strconv.Itoa(i)); err != nil {
			t.Errorf("write %d: %v", i, err)
		}
		seat.Close()
		if err := u.Close(); err != nil {
			t.Error(err)
		}
	}
}

// A process that asks nothing is connected all the same, so that its status says who serves it.
func TestUplinkConnects(t *testing.T) {
	dialed := make(chan struct{}, 1)
	u, err := clientslot.NewUplink(&singleRoute{dial: func(context.Context) (net.Conn, error) {
		select {
		case dialed <- struct{}{}:
		default:
		}
		return nil, errors.New("nobody is there")
	}})
	if err != nil {
		t.Fatal(err)
	}
	defer u.Close()
	select {
	case <-dialed:
	case <-time.After(8 * time.Second): // its first question comes after ten
		t.Error("it does not connect")
	}
}

// When a process has its own member again, its watches do not wait for the remote connection to be closed. The member
// behind that may die meanwhile.
func TestWatchReturnsToOwnMember(t *testing.T) {
	t.Parallel()
	other, own := startReady(t, fastConfig(t)), startReady(t, fastConfig(t)) // two clusters, so the remote connection never hears of the write
	u, err := clientslot.NewUplink(&singleRoute{dial: remoteSocketOf(t, other)})
	if err != nil {
		t.Fatal(err)
	}
	seat := clientslot.New()
	defer func() { seat.Close(); u.Close() }()
	seat.PutUplink(u)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	watched := seat.Client().Watch(ctx, "k")
	seat.Put(own)
	if _, err := own.Client().Put(ctx, "k", "v"); err != nil {
		t.Fatal(err)
	}
	if r := <-watched; len(r.Events) != 1 {
		t.Errorf("the watch tells %+v", r)
	}
}
