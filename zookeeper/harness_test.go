package zookeeper

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/quorate/quorate/internal/bounds"
	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/zookeeper/internal/wire"
)

func TestMain(m *testing.M) { testenv.Main(testenv.Parallel{M: m}) }

// A testCluster is a real etcd in virtual time, with any number of ports on it.
type testCluster struct {
	*testing.T
	*nodetest.VirtualNode
	quota    int64
	limits   bounds.ZooKeeper // of the next port
	skew     time.Duration    // of the clock of the next port
	work     sync.WaitGroup
	cleanups []func()
}

func withCluster(t *testing.T, seeds int, f func(s *testCluster)) {
	nodetest.Virtual(t, seeds, func(t *testing.T, v *nodetest.VirtualNode) {
		s := &testCluster{T: t, VirtualNode: v, quota: defaultQuota}
		defer s.work.Wait()
		defer func() {
			v.Heal()
			for _, cleanup := range s.cleanups {
				cleanup()
			}
		}()
		f(s)
	})
}

// eventually polls cond until it is true. The timeout is in virtual time.
func (s *testCluster) eventually(timeout time.Duration, what string, cond func() bool) {
	s.Helper()
	for end := time.Now().Add(timeout); !cond(); time.Sleep(100 * time.Millisecond) {
		if time.Now().After(end) {
			s.Fatalf("not within %v: %s", timeout, what)
		}
	}
}

// keys returns how many keys of the store have that prefix.
func (s *testCluster) keys(prefix string) int64 {
	s.Helper()
	resp, err := s.Server().Get(context.Background(), prefix, clientv3.WithPrefix(), clientv3.WithCountOnly())
	if err != nil {
		s.Fatal(err)
	}
	return resp.Count
}

// A testPort runs Serve in a simulated process. A test can intercept its calls to the store.
type testPort struct {
	*nodetest.Process
	cluster  *testCluster
	incoming chan net.Conn
	closed   chan struct{}
	closing  sync.Once
	stop     func()
	problems atomic.Pointer[[]Problem]
	loads    atomic.Int64
	skew     atomic.Int64 // of its wall clock
	streams  atomic.Int64 // for keep-alives
	checks   atomic.Int64 // linearizable reads that confirm the quorum

	onTxn           atomic.Pointer[func(ctx context.Context, key string, commit commit) (*clientv3.TxnResponse, error)]
	failsGet        atomic.Pointer[string] // the key whose next read fails
	onWatchResponse atomic.Pointer[func(ctx context.Context, resp *clientv3.WatchResponse)]
	onRenewal       atomic.Pointer[func(resp *clientv3.LeaseKeepAliveResponse)]
}

type commit func(context.Context) (*clientv3.TxnResponse, error)

func (s *testCluster) port(name string) *testPort {
	p := &testPort{Process: s.Process(name), cluster: s, incoming: make(chan net.Conn), closed: make(chan struct{})}
	ctx, cancel := context.WithCancel(p.Context())
	client := clientv3.NewCtxClient(ctx)
	client.KV = tappedKV{p.Etcd().KV, p}
	client.Watcher = tappedWatcher{p.Etcd().Watcher, p}
	client.Lease = tappedLease{p.Etcd().Lease, p}
	served := make(chan struct{})
	o := Options{App: "shop", Node: name, Quota: s.quota, Report: func(all []Problem) { p.problems.Store(&all) }}
	port := newPort(client, o, s.limits)
	port.leaseClient = tappedStreams{port: p, lease: client.Lease}
	p.skew.Store(int64(s.skew))
	port.wallClock = func() time.Time { return time.Now().Add(time.Duration(p.skew.Load())) }
	go func() {
		defer close(served)
		if err := port.serve(ctx, p); err != nil {
			s.Errorf("Serve: %v", err)
		}
	}()
	p.stop = func() { cancel(); <-served }
	s.cleanups = append(s.cleanups, p.stop)
	return p
}

func (p *testPort) Accept() (net.Conn, error) {
	select {
	case sock := <-p.incoming:
		return sock, nil
	case <-p.closed:
		return nil, net.ErrClosed
	}
}

func (p *testPort) Close() error   { p.closing.Do(func() { close(p.closed) }); return nil }
func (p *testPort) Addr() net.Addr { return &net.TCPAddr{} }

func (p *testPort) dial() net.Conn {
	ours, theirs := net.Pipe()
	select {
	case p.incoming <- theirs:
	case <-p.closed:
		theirs.Close()
	}
	return ours
}

// hasProblem reports whether the port has a problem with that code and those words.
func (p *testPort) hasProblem(code, words string) bool {
	all := p.problems.Load()
	return all != nil && slices.ContainsFunc(*all, func(one Problem) bool { return one.Code == code && strings.Contains(one.String(), words) })
}

func (p *testPort) command(word string) string {
	sock := p.dial()
	defer sock.Close()
	sock.Write([]byte(word))
	resp, _ := io.ReadAll(sock)
	return string(resp)
}

// mntrValue returns one line of mntr.
func (p *testPort) mntrValue(name string) string {
	_, rest, _ := strings.Cut(p.command("mntr"), name+"\t")
	value, _, _ := strings.Cut(rest, "\n")
	return value
}

// tap makes f intercept each transaction. key is that of its first operation.
func (p *testPort) tap(f func(ctx context.Context, key string, commit commit) (*clientv3.TxnResponse, error)) {
	p.onTxn.Store(&f)
}

// refuse makes the store refuse the transactions for which f is true, until the returned function is called.
func (p *testPort) refuse(f func(ctx context.Context, key string) bool) (end func()) {
	p.tap(func(ctx context.Context, key string, commit commit) (*clientv3.TxnResponse, error) {
		if f(ctx, key) {
			return nil, errors.New("refused")
		}
		return commit(ctx)
	})
	return func() { p.onTxn.Store(nil) }
}

// holdWatch withholds watch responses from the port until release is called.
func (p *testPort) holdWatch() (release func()) {
	released := make(chan struct{})
	hold := func(ctx context.Context, _ *clientv3.WatchResponse) {
		select {
		case <-released:
		case <-ctx.Done():
		}
	}
	p.onWatchResponse.Store(&hold)
	return func() { close(released) }
}

type tappedKV struct {
	clientv3.KV
	port *testPort
}

func (kv tappedKV) Get(ctx context.Context, key string, opts ...clientv3.OpOption) (*clientv3.GetResponse, error) {
	if fails := kv.port.failsGet.Load(); fails != nil && *fails == key {
		kv.port.failsGet.Store(nil)
		return nil, errors.New("refused")
	}
	if key == rootKey {
		kv.port.loads.Add(1)
	} else if key == cutKey {
		kv.port.checks.Add(1)
	}
	return kv.KV.Get(ctx, key, opts...)
}

func (kv tappedKV) Txn(ctx context.Context) clientv3.Txn { return &tappedTxn{tappedKV: kv, ctx: ctx} }

type tappedTxn struct {
	tappedKV
	ctx    context.Context
	guards []clientv3.Cmp
	ops    []clientv3.Op
}

func (t *tappedTxn) If(guards ...clientv3.Cmp) clientv3.Txn { t.guards = guards; return t }
func (t *tappedTxn) Then(ops ...clientv3.Op) clientv3.Txn   { t.ops = ops; return t }
func (t *tappedTxn) Else(...clientv3.Op) clientv3.Txn       { panic("not used") }

func (t *tappedTxn) Commit() (*clientv3.TxnResponse, error) {
	commit := func(ctx context.Context) (*clientv3.TxnResponse, error) {
		return t.KV.Txn(ctx).If(t.guards...).Then(t.ops...).Commit()
	}
	if tap := t.port.onTxn.Load(); tap != nil {
		return (*tap)(t.ctx, string(t.ops[0].KeyBytes()), commit)
	}
	return commit(t.ctx)
}

type tappedWatcher struct {
	clientv3.Watcher
	port *testPort
}

func (w tappedWatcher) Watch(ctx context.Context, key string, opts ...clientv3.OpOption) clientv3.WatchChan {
	from, to := w.Watcher.Watch(ctx, key, opts...), make(chan clientv3.WatchResponse)
	w.port.cluster.work.Go(func() {
		defer close(to)
		for resp := range from {
			if tap := w.port.onWatchResponse.Load(); tap != nil {
				(*tap)(ctx, &resp)
			}
			select {
			case to <- resp:
			case <-ctx.Done():
				return
			}
		}
	})
	return to
}

type tappedLease struct {
	clientv3.Lease
	port *testPort
}

func (l tappedLease) KeepAliveOnce(ctx context.Context, id clientv3.LeaseID) (*clientv3.LeaseKeepAliveResponse, error) {
	resp, err := l.Lease.KeepAliveOnce(ctx, id)
	if tap := l.port.onRenewal.Load(); tap != nil && err == nil {
		(*tap)(resp)
	}
	return resp, err
}

// tappedStreams sends a stream's keep-alives as single calls, so that injected faults apply to them.
type tappedStreams struct {
	pb.LeaseClient
	port  *testPort
	lease clientv3.Lease
}

func (t tappedStreams) LeaseKeepAlive(ctx context.Context, _ ...grpc.CallOption) (pb.Lease_LeaseKeepAliveClient, error) {
	t.port.streams.Add(1)
	return &tappedStream{ctx: ctx, lease: t.lease}, nil
}

type tappedStream struct {
	grpc.ClientStream
	ctx     context.Context
	lease   clientv3.Lease
	leaseID int64
}

func (t *tappedStream) Send(r *pb.LeaseKeepAliveRequest) error { t.leaseID = r.ID; return nil }

func (t *tappedStream) Recv() (*pb.LeaseKeepAliveResponse, error) {
	resp, err := t.lease.KeepAliveOnce(t.ctx, clientv3.LeaseID(t.leaseID))
	if errors.Is(err, rpctypes.ErrLeaseNotFound) {
		return &pb.LeaseKeepAliveResponse{ID: t.leaseID}, nil
	} else if err != nil {
		return nil, err
	}
	return &pb.LeaseKeepAliveResponse{Header: resp.ResponseHeader, ID: t.leaseID, TTL: resp.TTL}, nil
}

// A client is a minimal ZooKeeper client. It pings every second.
type client struct {
	*testing.T
	work     *sync.WaitGroup
	hello    wire.Handshake
	sock     net.Conn
	packets  chan packet // is closed when the connection ends
	lastRecv atomic.Pointer[time.Time]
	noPings  atomic.Bool
	events   []string // collected by next
}

type packet struct {
	xid  int32
	zxid int64
	code wire.Code
	*wire.Reader
}

const testTimeout = 12 * time.Second

var errExpired = errors.New("the session has expired")

// connect opens a session.
func (p *testPort) connect() *client {
	p.cluster.Helper()
	c := &client{T: p.cluster.T, work: &p.cluster.work, hello: wire.Handshake{Timeout: int32(testTimeout.Milliseconds()), HasReadOnly: true}}
	c.moveTo(p)
	return c
}

// moveTo takes the session to a port, and leaves the former connection open.
func (c *client) moveTo(p *testPort) {
	c.Helper()
	if err := c.handshake(p.dial()); err != nil {
		c.Fatalf("connect to %s: %v", p.Name(), err)
	}
}

func (c *client) handshake(sock net.Conn) error {
	from := bufio.NewReader(sock)
	sock.Write(wire.Writer{}.ConnectRequest(c.hello))
	first, err := wire.ReadPacket(from, maxHandshakeBytes)
	welcome := wire.NewReader(first).ConnectResponse()
	if err != nil || welcome.Timeout == 0 {
		sock.Close()
		return cmp.Or(err, errExpired)
	}
	welcome.LastZxid = c.hello.LastZxid
	packets, ended := make(chan packet, 1<<14), make(chan struct{})
	c.hello = welcome
	c.sock = sock
	c.packets = packets
	c.work.Go(func() {
		defer close(packets)
		defer close(ended)
		for {
			b, err := wire.ReadPacket(from, 64<<20)
			if err != nil {
				return
			}
			r := wire.NewReader(b)
			c.lastRecv.Store(new(time.Now()))
			if p := (packet{r.Int32(), r.Int64(), wire.Code(r.Int32()), r}); p.xid != -2 {
				packets <- p
			}
		}
	})
	c.work.Go(func() {
		for {
			select {
			case <-ended:
				return
			case <-time.After(time.Second):
				if !c.noPings.Load() {
					sock.Write(wire.Writer{}.Request(-2, wire.Ping, nil))
				}
			}
		}
	})
	return nil
}

// A testRequest is a request without its xid.
type testRequest struct {
	op   wire.Op
	body wire.Writer
}

const (
	persistent, ephemeral, sequential, container = 0, 1, 2, 4
)

var openACL = []wire.Grant{{Rights: wire.MayAll, Identity: wire.Identity{Scheme: "world", ID: "anyone"}}}

func createWith(path, data string, mode int32, acl []wire.Grant) testRequest {
	return testRequest{wire.Create, wire.Writer{}.Text(path).Text(data).Grants(acl).Int32(mode)}
}
func create(path, data string, mode int32) testRequest { return createWith(path, data, mode, openACL) }
func set(path, data string) testRequest {
	return testRequest{wire.SetData, wire.Writer{}.Text(path).Text(data).Int32(-1)}
}
func remove(path string) testRequest {
	return testRequest{wire.Delete, wire.Writer{}.Text(path).Int32(-1)}
}
func get(path string) testRequest {
	return testRequest{wire.GetData, wire.Writer{}.Text(path).Bool(false)}
}
func children(path string) testRequest { return testRequest{wire.GetChildren, get(path).body} }
func watch(op wire.Op, path string) testRequest {
	return testRequest{op, wire.Writer{}.Text(path).Bool(true)}
}
func login(scheme, text string) testRequest {
	return testRequest{wire.Auth, wire.Writer{}.Int32(0).Text(scheme).Text(text)}
}

var syncRequest, closeSession = testRequest{wire.Sync, wire.Writer{}.Text("/")}, testRequest{op: wire.Close}

// send writes requests without waiting for their responses.
func (c *client) send(reqs ...testRequest) {
	var w wire.Writer
	for i, a := range reqs {
		w = w.Request(int32(i+1), a.op, a.body)
	}
	c.sock.Write(w)
}

// next returns the next response. ok is false if the connection has ended.
func (c *client) next() (p packet, ok bool) {
	for {
		select {
		case p, ok = <-c.packets:
		case <-time.After(10 * time.Minute):
			c.Error("no response in ten minutes")
		}
		if !ok {
			return p, false
		}
		if p.xid != wire.EventXid {
			c.hello.LastZxid = p.zxid
			return p, true
		}
		event := p.Int32()
		p.Int32() // the session's state
		path := p.Text()
		c.events = append(c.events, [...]string{1: "created", "deleted", "changed", "children"}[event]+" "+path)
	}
}

// expect returns the next response, which must have that code.
func (c *client) expect(code wire.Code) packet {
	c.Helper()
	p, ok := c.next()
	if !ok || p.code != code {
		c.Fatalf("response %d has the code %d, want %d; connected: %v", p.xid, p.code, code, ok)
	}
	return p
}

// do sends requests that must succeed, and returns the last response.
func (c *client) do(reqs ...testRequest) (last packet) {
	c.Helper()
	c.send(reqs...)
	for range reqs {
		last = c.expect(wire.OK)
	}
	return last
}

func (c *client) expectError(a testRequest, code wire.Code) {
	c.Helper()
	c.send(a)
	c.expect(code)
}

// has reports whether a znode exists, after a sync.
func (c *client) has(path string) bool {
	c.Helper()
	c.do(syncRequest)
	c.send(get(path))
	p, ok := c.next()
	if !ok {
		c.Fatal("the connection has ended")
	}
	return p.code == wire.OK
}

// expectEvents checks the events since its last call, after a sync.
func (c *client) expectEvents(want ...string) {
	c.Helper()
	c.do(syncRequest)
	if !slices.Equal(c.events, want) {
		c.Errorf("events %q, want %q", c.events, want)
	}
	c.events = nil
}

// isClosed reports whether the server has closed the connection. It discards pending responses.
func (c *client) isClosed() bool {
	for {
		select {
		case _, ok := <-c.packets:
			if !ok {
				return true
			}
		default:
			return false
		}
	}
}

// fill writes that many KiB into the log.
func (c *client) fill(kib int) {
	c.Helper()
	path := c.do(create("/fill", "", sequential)).Text()
	for i := range (kib + 15) / 16 {
		c.do(set(path, fmt.Sprintf("%16384d", i)))
	}
	c.do(remove(path))
}
