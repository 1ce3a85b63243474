package router

import (
	"context"
	"crypto/rand"
	"errors"
	"math"
	"net"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"
	"google.golang.org/grpc/status"

	"github.com/quorate/quorate/embed/internal/failure"
	"github.com/quorate/quorate/embed/internal/inprocess"
	"github.com/quorate/quorate/internal/etcderr"
	"github.com/quorate/quorate/internal/majority"
)

// Members is how a [Remote] reaches the members of other processes. Each returned connection has already received a
// first message from its member, which confirms that the member serves requests.
type Members interface {
	Dial(context.Context) (net.Conn, error)  // connects to the member that serves reads and watches from now on
	Other(context.Context) (net.Conn, error) // connects to a member other than Dial's, for a probe
	Leave()                                  // closes Dial's connection, and avoids its member for a while

	// Return fails back: it closes Dial's connection to another member if the preferred one is healthy again. serves
	// probes a connection to the preferred member, and closes it.
	Return(ctx context.Context, serves func(net.Conn) bool)

	// Lead connects to the member that leads raft, for writes. ask gets the leader's raft ID from the member that Dial
	// connected to, so ask needs no new connection. The ID is 0 if there is no leader.
	Lead(ctx context.Context, ask func(context.Context) (uint64, error)) (net.Conn, error)
	// RecheckLeader rechecks the leader. It closes Lead's connection if another member leads, or if anew is true.
	RecheckLeader(ctx context.Context, reconnect bool)
}

// A Remote is the remote connection of a process that has no member. It sends the calls of that process to the members
// of other processes. Reads and watches go to one member, and are retried on another member if the first one fails.
// Writes go to the member that leads raft, and are sent once. A follower would forward writes to the leader. After a
// stall or a partition, the follower might do so long after the sender has made newer writes.
type Remote struct {
	members    Members
	ctx        context.Context
	cancel     context.CancelCauseFunc
	calls      *inprocess.Calls
	client     *clientv3.Client // reads and watches, on one connection
	leaderConn *grpc.ClientConn // writes
	tasks      sync.WaitGroup

	watches  *countingWatcher
	streams  streamPool
	leases   *remoteLease
	refusals refusals

	reads, writes             majority.Record           // see remote_quorum.go
	lastWrite                 atomic.Pointer[time.Time] // see writeToLeader
	quorum                    quorumPeriod
	readOverdue, writeOverdue chan struct{}
	checkRequested            chan struct{} // see Refresh

	router   atomic.Pointer[Router] // nil before PutRemote
	revision atomic.Int64           // of the newest linearizable read

	leaderResolver    *manual.Resolver         // see redialLeader
	leaderSocket      atomic.Pointer[net.Conn] // of leaderConn; nil once its member has refused a call
	probing           atomic.Bool              // another member is being probed
	probePenaltyUntil time.Time                // limits needless probes; owned by the goroutine that set probing
}

const (
	membersEndpoint      = "http://members" // the endpoint's name; the connection is made by Members
	minRedialDelay       = 10 * time.Millisecond
	maxRedialDelay       = 500 * time.Millisecond
	dialTimeout          = 5 * time.Second
	leaderIdleTimeout    = time.Minute
	followerDrainTimeout = time.Second
	failbackDrainTimeout = time.Minute      // these calls are real writes, which may be large
	leaderWaitTimeout    = 7 * time.Second  // how long a write waits for a leader; the same as on a member
	idleCheckInterval    = 10 * time.Second // interval of the reads that detect a hung member while watches are quiet
	failbackInterval     = 5 * time.Minute  // average interval of attempts to return to the preferred member
)

// Window is gRPC's flow-control window: how many bytes may be in flight between a member and another node. Without a
// fixed window, gRPC measures the link with a ping after nearly every message, which doubles the number of packets.
const Window = 4 << 20

// NewRemote returns a Remote to these members. The caller closes it.
func NewRemote(members Members) (*Remote, error) {
	rc := &Remote{members: members, readOverdue: make(chan struct{}, 1), writeOverdue: make(chan struct{}, 1), checkRequested: make(chan struct{}, 1)}
	rc.ctx, rc.cancel = context.WithCancelCause(context.Background())
	rc.quorum.ctx, rc.quorum.cancel = context.WithCancel(rc.ctx)
	rc.reads.OnChange(rc.onQuorumChange)
	rc.writes.OnChange(rc.onQuorumChange)
	options := []grpc.DialOption{
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           backoff.Config{BaseDelay: minRedialDelay, Multiplier: 1.6, Jitter: 0.2, MaxDelay: maxRedialDelay},
			MinConnectTimeout: dialTimeout,
		}),
		grpc.WithDefaultCallOptions(grpc.WaitForReady(true), grpc.MaxCallRecvMsgSize(math.MaxInt32)),
		grpc.WithStaticStreamWindowSize(Window), grpc.WithStaticConnWindowSize(Window),
		grpc.WithStatsHandler(retryThrottle{}),
	}
	withDialer := func(dial func(context.Context) (net.Conn, error)) []grpc.DialOption {
		return append(options[:len(options):len(options)],
			grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return dial(ctx) }))
	}
	var err error
	rc.client, err = clientv3.New(clientv3.Config{
		Context:     rc.ctx,
		Endpoints:   []string{membersEndpoint},
		Logger:      zap.NewNop(),
		DialOptions: withDialer(members.Dial),
	})
	if err != nil {
		return nil, err
	}
	dialLeader := func(ctx context.Context) (net.Conn, error) {
		c, err := members.Lead(ctx, rc.Leader)
		if err == nil {
			rc.leaderSocket.Store(&c)
		}
		return c, err
	}
	rc.leaderResolver = manual.NewBuilderWithScheme("members")
	rc.leaderResolver.InitialState(newLeaderAddress())
	rc.leaderConn, err = grpc.NewClient("members:///leader", append(withDialer(dialLeader), grpc.WithResolvers(rc.leaderResolver),
		grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithIdleTimeout(leaderIdleTimeout))...)
	if err != nil {
		return nil, errors.Join(err, rc.client.Close())
	}
	conn := rc.client.ActiveConnection()
	conn.Connect() // even an idle process needs to know whether a member serves it
	rc.watches = &countingWatcher{Watcher: rc.client.Watcher, streams: map[string]*streamWatches{}}
	rc.leases = &remoteLease{pb.NewLeaseClient(conn), pb.NewLeaseClient(rc.leaderConn), rc}
	rc.calls = &inprocess.Calls{
		Endpoint: membersEndpoint, Life: rc.ctx, Health: health.NewServer(), Watcher: rc.watches, Auth: conn,
		Cluster: pb.NewClusterClient(remoteConn{conn, rc}), Maintenance: pb.NewMaintenanceClient(remoteConn{conn, rc}),
		KV: &remoteKV{pb.NewKVClient(conn), pb.NewKVClient(rc.leaderConn), rc}, Lease: rc.leases,
	}
	rc.calls.Client(zap.NewNop()) // for etcd's lock and election services
	rc.tasks.Go(rc.maintenanceLoop)
	rc.tasks.Go(rc.monitorReadPath)
	rc.tasks.Go(rc.monitorWritePath)
	rc.tasks.Go(rc.failbackLoop)
	return rc, nil
}

// Close fails the calls in flight with embed.ErrStopped, and closes the connections.
func (rc *Remote) Close() error {
	rc.cancel(failure.ErrStopped)
	err := errors.Join(rc.client.Close(), rc.leaderConn.Close())
	rc.tasks.Wait()
	if errors.Is(err, context.Canceled) {
		return nil
	}
	return err
}

// PutRemote sends calls through u until the router gets another target. Once u is closed, watches resume on the next
// target.
func (rt *Router) PutRemote(rc *Remote) {
	rc.router.Store(rt)
	rt.setTarget(&target{calls: rc.calls, isRemote: true, remote: rc})
}

// retryRemoteRead retries a read after a broken connection or a transient error, until ctx is done.
func retryRemoteRead[T any](ctx context.Context, rc *Remote, f func(context.Context) (T, error)) (T, error) {
	defer rc.whileOverdue(rc.onReadOverdue)()
	for delay := time.Millisecond; ; delay = min(2*delay, inprocess.MaxBackoff) {
		v, err := inprocess.Call(ctx, inprocess.Caller{MemberCtx: rc.ctx}, f)
		if err == nil {
			return v, nil
		}
		retryable := status.Code(err) == codes.Unavailable || etcderr.Transient(err)
		if ctx.Err() != nil || rc.ctx.Err() != nil || !retryable {
			return v, err
		}
		select {
		case <-time.After(delay):
		case <-ctx.Done():
			return v, err
		case <-rc.ctx.Done():
			return v, context.Cause(rc.ctx)
		}
	}
}

// callLeader makes one call on the raft leader. It retries only after ErrNotLeading, which means no effect.
func callLeader[T any](ctx context.Context, rc *Remote, f func(context.Context) (T, error)) (T, error) {
	defer rc.whileOverdue(rc.onWriteOverdue)()
	for {
		if err := rc.awaitLeader(ctx); err != nil {
			var zero T
			return zero, err
		}
		socket := rc.leaderSocket.Load()
		v, err := inprocess.Call(ctx, inprocess.Caller{MemberCtx: rc.ctx}, f)
		if err == nil {
			rc.writes.Proved()
		} else {
			rc.refusals.record(err)
		}
		if !isNotLeading(err) {
			return v, err
		}
		if ctx.Err() != nil { // callers would take the refusal for a final one
			return v, ctx.Err()
		}
		rc.redialLeader(socket, followerDrainTimeout)
	}
}

// redialLeader makes new calls use a new connection, as when the member at socket does not lead. The calls in flight
// get time to receive their own responses: if socket were closed at once, their outcome would be unknown.
func (rc *Remote) redialLeader(socket *net.Conn, drain time.Duration) {
	if socket == nil || !rc.leaderSocket.CompareAndSwap(socket, nil) {
		return // another call was refused first
	}
	rc.leaderResolver.UpdateState(newLeaderAddress())
	if idle := rc.streams.get(); idle != nil {
		idle.cancel()
	}
	time.AfterFunc(drain, func() { (*socket).Close() }) // a stream would stay, even if that member hangs
}

// newLeaderAddress returns an address that gRPC has not seen, so that it drains its connection and dials again.
func newLeaderAddress() resolver.State {
	return resolver.State{Addresses: []resolver.Address{{Addr: rand.Text()}}}
}

// Leader returns the raft ID of the leader as the serving member knows it, or 0 if there is no leader.
func (rc *Remote) Leader(ctx context.Context) (uint64, error) {
	defer rc.whileOverdue(rc.maybeFailOver)() // the serving member may itself be a hung leader
	s, err := pb.NewMaintenanceClient(rc.client.ActiveConnection()).Status(ctx, &pb.StatusRequest{})
	return s.GetLeader(), err
}

func (rc *Remote) onReadOverdue(since time.Time) {
	rc.suspectReadPath()
	rc.maybeFailOver(since)
}

func (rc *Remote) onWriteOverdue(time.Time) {
	rc.SuspectWritePath()
	rc.members.RecheckLeader(rc.ctx, false)
}

// awaitLeader waits until there is a connection to the leader. If awaitLeader fails, nothing has been sent.
func (rc *Remote) awaitLeader(ctx context.Context) error {
	if rc.leaderConn.GetState() == connectivity.Ready {
		return nil
	}
	wait, cancel := context.WithTimeout(ctx, leaderWaitTimeout)
	defer cancel()
	defer context.AfterFunc(rc.ctx, cancel)()
	for {
		s := rc.leaderConn.GetState()
		if s == connectivity.Ready {
			return nil
		}
		rc.leaderConn.Connect()
		if !rc.leaderConn.WaitForStateChange(wait, s) {
			switch {
			case rc.ctx.Err() != nil:
				return context.Cause(rc.ctx)
			case ctx.Err() != nil:
				return ctx.Err()
			}
			return rpctypes.ErrGRPCTimeout
		}
	}
}

// ErrNotLeading is a follower's refusal of another node's write. The write has had no effect.
var ErrNotLeading = status.Error(codes.FailedPrecondition, "quorate: this member does not lead")

func isNotLeading(err error) bool {
	s := status.Convert(err)
	return err != nil && s.Code() == codes.FailedPrecondition && s.Message() == status.Convert(ErrNotLeading).Message()
}
