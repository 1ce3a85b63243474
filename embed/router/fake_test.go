package router

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/test/bufconn"

	"github.com/quorate/quorate/internal/space"
	"github.com/quorate/quorate/internal/wait"
)

// A fakeMember serves etcd's protocol in virtual time. Unlike a real member, it can lag or hang for as long as a test
// needs. The tests of package embed use real members.
type fakeMember struct {
	pb.UnimplementedClusterServer
	pb.UnimplementedKVServer
	pb.UnimplementedLeaseServer
	pb.UnimplementedMaintenanceServer
	l *bufconn.Listener

	clusterRev  *atomic.Int64 // the cluster's revision
	localRev    atomic.Int64  // the revision of its replica
	hangs       atomic.Bool
	partitioned atomic.Bool  // it serves only serializable reads
	full        atomic.Bool  // only its reserve is left
	isFollower  atomic.Bool  // it refuses renewals
	delay       atomic.Int64 // response delay in nanoseconds
	scanDelay   atomic.Int64 // additional delay for a key range
	putDelay    atomic.Int64

	reads, streams, renewals atomic.Int64 // linearizable reads, keep-alive streams and keep-alives
}

func (m *fakeMember) simulateDelay(ctx context.Context) error {
	if m.hangs.Load() {
		<-ctx.Done()
	}
	wait.Sleep(ctx, time.Duration(m.delay.Load()))
	return ctx.Err()
}

func (m *fakeMember) Range(ctx context.Context, in *pb.RangeRequest) (*pb.RangeResponse, error) {
	if err := m.simulateDelay(ctx); err != nil {
		return nil, err
	}
	if len(in.RangeEnd) > 0 {
		wait.Sleep(ctx, time.Duration(m.scanDelay.Load()))
	}
	if !in.Serializable {
		if m.partitioned.Load() {
			<-ctx.Done()
			return nil, ctx.Err()
		}
		m.reads.Add(1)
		m.localRev.Store(m.clusterRev.Load())
	}
	if in.Revision > m.localRev.Load() {
		return nil, rpctypes.ErrGRPCFutureRev
	}
	return &pb.RangeResponse{Header: &pb.ResponseHeader{Revision: m.localRev.Load()}}, nil
}

func (m *fakeMember) Txn(context.Context, *pb.TxnRequest) (*pb.TxnResponse, error) {
	return &pb.TxnResponse{Header: &pb.ResponseHeader{Revision: m.localRev.Load()}}, nil
}

func (m *fakeMember) Put(ctx context.Context, _ *pb.PutRequest) (*pb.PutResponse, error) {
	if m.full.Load() && !space.MayUseReserve(ctx) {
		return nil, rpctypes.ErrGRPCNoSpace
	}
	wait.Sleep(ctx, time.Duration(m.putDelay.Load()))
	return &pb.PutResponse{Header: &pb.ResponseHeader{Revision: m.clusterRev.Add(1)}}, nil
}

func (m *fakeMember) Status(ctx context.Context, _ *pb.StatusRequest) (*pb.StatusResponse, error) {
	return &pb.StatusResponse{}, m.simulateDelay(ctx)
}

func (m *fakeMember) HashKV(ctx context.Context, _ *pb.HashKVRequest) (*pb.HashKVResponse, error) {
	return &pb.HashKVResponse{}, m.simulateDelay(ctx)
}

func (m *fakeMember) Alarm(ctx context.Context, _ *pb.AlarmRequest) (*pb.AlarmResponse, error) {
	return &pb.AlarmResponse{}, m.simulateDelay(ctx)
}

func (m *fakeMember) MemberList(ctx context.Context, _ *pb.MemberListRequest) (*pb.MemberListResponse, error) {
	return &pb.MemberListResponse{}, m.simulateDelay(ctx)
}

// LeaseKeepAlive returns the renewal's sequence number as the TTL.
func (m *fakeMember) LeaseKeepAlive(s pb.Lease_LeaseKeepAliveServer) error {
	m.streams.Add(1)
	for {
		in, err := s.Recv()
		if err != nil {
			return err
		}
		if m.isFollower.Load() {
			return ErrNotLeading
		}
		n := m.renewals.Add(1)
		wait.Sleep(s.Context(), time.Duration(m.delay.Load()))
		if err := s.Send(&pb.LeaseKeepAliveResponse{Header: &pb.ResponseHeader{}, ID: in.ID, TTL: n}); err != nil {
			return err
		}
	}
}

// fakeCluster is two members, and the [Members] that reach them.
type fakeCluster struct {
	members         [2]*fakeMember
	revision        atomic.Int64
	serving, leader atomic.Int64 // indexes into members
	failbacks       atomic.Int64 // successful probes of the preferred member
	probes          atomic.Int64
	leaderDials     atomic.Int64
	canFailBack     atomic.Bool // the connection to the leader is at a fallback address, which is no longer needed
	router          *Router
	remote          *Remote

	mu          sync.Mutex
	read, write net.Conn
}

// withCluster runs test in virtual time, with a router that the cluster serves.
func withCluster(t *testing.T, test func(*testing.T, *fakeCluster, *clientv3.Client)) {
	synctest.Test(t, func(t *testing.T) {
		c := &fakeCluster{router: New()}
		defer c.router.Close()
		for i := range c.members {
			m, s := &fakeMember{l: bufconn.Listen(1 << 16), clusterRev: &c.revision}, grpc.NewServer()
			pb.RegisterClusterServer(s, m)
			pb.RegisterKVServer(s, m)
			pb.RegisterLeaseServer(s, m)
			pb.RegisterMaintenanceServer(s, m)
			go s.Serve(m.l)
			defer s.Stop()
			c.members[i] = m
		}
		rc, err := NewRemote(c)
		if err != nil {
			t.Fatal(err)
		}
		defer rc.Close()
		c.remote = rc
		c.router.PutRemote(rc)
		test(t, c, c.router.Client())
	})
}

func (c *fakeCluster) dial(ctx context.Context, member int64, keep *net.Conn) (net.Conn, error) {
	conn, err := c.members[member].l.DialContext(ctx)
	c.mu.Lock()
	defer c.mu.Unlock()
	*keep = conn
	return conn, err
}

func (c *fakeCluster) closeConn(conn *net.Conn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if *conn != nil {
		(*conn).Close()
	}
}

func (c *fakeCluster) Dial(ctx context.Context) (net.Conn, error) {
	return c.dial(ctx, c.serving.Load(), &c.read)
}

func (c *fakeCluster) Other(ctx context.Context) (net.Conn, error) {
	c.probes.Add(1)
	return c.dial(ctx, 1-c.serving.Load(), new(net.Conn))
}

func (c *fakeCluster) Leave() {
	c.serving.Store(1 - c.serving.Load())
	c.closeConn(&c.read)
}

func (c *fakeCluster) Return(ctx context.Context, serves func(net.Conn) bool) {
	if conn, err := c.dial(ctx, 0, new(net.Conn)); err == nil && serves(conn) {
		c.failbacks.Add(1)
	}
}

func (c *fakeCluster) Lead(ctx context.Context, _ func(context.Context) (uint64, error)) (net.Conn, error) {
	c.leaderDials.Add(1)
	conn, err := c.dial(ctx, c.leader.Load(), &c.write)
	if err != nil {
		return nil, err
	}
	return fakeLeaderConn{conn, c}, nil
}

type fakeLeaderConn struct {
	net.Conn
	cluster *fakeCluster
}

func (c fakeLeaderConn) CanFailBack(context.Context) bool { return c.cluster.canFailBack.Swap(false) }

func (c *fakeCluster) RecheckLeader(_ context.Context, reconnect bool) {
	if reconnect {
		c.closeConn(&c.write)
	}
}
