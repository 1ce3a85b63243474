package tenant

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"net/netip"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/encoding"
	protocodec "google.golang.org/grpc/encoding/proto"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/proto"

	"github.com/quorate/quorate/embed/internal/failure"
	"github.com/quorate/quorate/embed/internal/inprocess"
	"github.com/quorate/quorate/internal/bounds"
	"github.com/quorate/quorate/internal/listen"
	"github.com/quorate/quorate/internal/space"
)

const (
	requestTimeout    = 7 * time.Second // the same as etcd's request timeout
	maxStreams        = 4096            // concurrent calls on one connection
	streamWorkers     = 32              // goroutines that keep their stacks from call to call
	idleClientTimeout = 5 * time.Minute // before a ping, and again for its reply; then a caller's memory is freed
	windowSize        = 256 << 10       // a fixed window avoids the pings that gRPC sends to size it
)

// Config describes one application on one node.
type Config struct {
	Name  string                   // the application's name, which has no slash
	Quota int64                    // bytes
	Store grpc.ClientConnInterface // reaches the whole store; this package modifies its responses in place
	Log   *slog.Logger
	Gate  *Gate // blocks all calls while it is closed; may be nil

	// Moving marks a migration: all calls block until the cluster has the application's import; see [BegunRoot].
	Moving bool

	// MaxRequest is the bytes of a request, and MaxTxnOps the operations in one part of a transaction. If zero,
	// they are etcd's defaults. More needs a member with embed.Config.LargeRequests.
	MaxRequest int64
	MaxTxnOps  int

	// CountOften has the bytes counted every 30 s, however many they are.
	CountOften bool

	// Scratch creates the temporary file of a snapshot. KeepFree is how many bytes must stay free on its disk.
	Scratch  func() (*os.File, error)
	KeepFree int64

	// Password, if set, is what callers of the port must give. TokenKeys returns the key that signs their
	// tokens, and any others whose tokens are valid too.
	Password  string
	TokenKeys func() [][]byte
	Refused   func(from string, why error) // is called for each caller that lacks the password

	// MemberList uses the fields below.
	NodeID, NodeName string
	MemberID         func() uint64 // of this node's own member; 0 while it has none
	SocketURL        string
	PortURLs         func() []string // nil if there is no port
	PortURL          func() string   // stands for PortURLs, if the port has one URL
	Public           bool            // other machines reach the port
	Guard            Guard           // of the port
}

// A Namespace is the namespace of one application: the store as that application sees it.
type Namespace struct {
	cfg      Config
	keyspace keyspace
	part     Part
	leases   leaseOwner
	quota    quota
	memory   memoryBudgets
	metrics  callMetrics
	logins   loginThrottle
	imported importTracker

	exporting  chan struct{}          // a mutex: one snapshot at a time
	mismatched atomic.Pointer[[]Port] // see Unlike

	kv          pb.KVClient
	watch       pb.WatchClient
	lease       pb.LeaseClient
	maintenance pb.MaintenanceClient

	server      *grpc.Server
	pipe        *bufconn.Listener // connects client and gatewayConn to server, which prefixes their keys
	client      *clientv3.Client
	gatewayConn *grpc.ClientConn

	ctx    context.Context
	cancel context.CancelFunc
	wg     sync.WaitGroup
}

// New returns a Namespace that serves nobody yet. The caller closes it.
func New(cfg Config) (*Namespace, error) {
	cfg.MaxRequest = cmp.Or(cfg.MaxRequest, bounds.DefaultRequestBytes)
	cfg.MaxTxnOps = cmp.Or(cfg.MaxTxnOps, bounds.DefaultTxnOps)
	if one := cfg.PortURL; one != nil && cfg.PortURLs == nil {
		cfg.PortURLs = func() []string { return []string{one()} }
	}
	ns := &Namespace{
		cfg:         cfg,
		keyspace:    newKeyspace(cfg.Name, cfg.Log),
		part:        PartOf(cfg.Store, cfg.Name),
		pipe:        bufconn.Listen(64 << 10),
		kv:          pb.NewKVClient(cfg.Store),
		watch:       pb.NewWatchClient(cfg.Store),
		lease:       pb.NewLeaseClient(cfg.Store),
		maintenance: pb.NewMaintenanceClient(cfg.Store),
	}
	ns.leases.part = ns.part
	ns.quota = quota{
		limit:      cfg.Quota,
		maxRequest: cfg.MaxRequest,
		count:      ns.countBytes,
		dbSize:     ns.dbSize,
		now:        time.Now,
		countOften: cfg.CountOften,
		spawn:      ns.spawn,
	}
	ns.logins.queues = map[netip.Prefix]*loginQueue{}
	ns.exporting = make(chan struct{}, 1)
	ns.memory.streams = bounds.Streams{Name: "application " + cfg.Name, MaxStreams: maxOpenStreams, MaxWatches: maxWatches}
	ns.metrics = newCallMetrics()
	dial := []grpc.DialOption{
		grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithNoProxy(),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return ns.pipe.DialContext(ctx) }),
	}
	var err error
	ns.gatewayConn, err = grpc.NewClient("passthrough:///app",
		append(dial, grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32)))...)
	if err != nil {
		return nil, fmt.Errorf("connect the gateway: %w", err)
	}
	ns.client, err = clientv3.New(clientv3.Config{
		Endpoints:   []string{"in-process"},
		DialOptions: append(dial, nameRefusals(func(context.Context) bool { return true })),
		Logger:      zap.NewNop(),
	})
	if err != nil {
		ns.gatewayConn.Close()
		return nil, fmt.Errorf("connect the application's own client: %w", err)
	}
	ns.ctx, ns.cancel = context.WithCancel(context.Background())
	ns.server = grpc.NewServer(
		grpc.ForceServerCodecV2(strictCodec{encoding.GetCodecV2(protocodec.Name)}),
		grpc.MaxRecvMsgSize(int(cfg.MaxRequest)+512<<10), grpc.MaxSendMsgSize(math.MaxInt32), grpc.MaxConcurrentStreams(maxStreams),
		grpc.NumStreamWorkers(streamWorkers), grpc.StaticStreamWindowSize(windowSize),
		grpc.StaticConnWindowSize(4*windowSize), grpc.WaitForHandlers(true),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: 5 * time.Second}),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: idleClientTimeout, Timeout: idleClientTimeout}),
	)
	services := streamRegistrar{ns}
	pb.RegisterKVServer(services, kvService{Namespace: ns})
	pb.RegisterWatchServer(services, &watchService{Namespace: ns})
	pb.RegisterLeaseServer(services, leaseService{Namespace: ns})
	pb.RegisterClusterServer(services, clusterService{Namespace: ns})
	pb.RegisterMaintenanceServer(services, maintenanceService{Namespace: ns})
	pb.RegisterAuthServer(services, authService{Namespace: ns})
	v3lockpb.RegisterLockServer(services, v3lock.NewLockServer(ns.client))
	v3electionpb.RegisterElectionServer(services, v3election.NewElectionServer(ns.client))
	healthpb.RegisterHealthServer(services, health.NewServer())
	ns.wg.Go(func() { ns.server.Serve(ns.pipe) })
	if cfg.Moving {
		ns.wg.Go(ns.pollImport)
	}
	return ns, nil
}

// Serve answers gRPC on l, until l or the Namespace is closed.
func (ns *Namespace) Serve(l net.Listener) {
	ns.wg.Go(func() {
		ns.server.Serve(countingListener{listen.WithContext(ns.ctx, l), &ns.memory.inbound, &ns.memory.reserved})
	})
}

// Client returns an etcd client that sees only the application's keys. It ends when the Namespace is closed.
func (ns *Namespace) Client() *clientv3.Client { return ns.client }

// Close ends all calls and connections, and waits for them.
func (ns *Namespace) Close() {
	ns.cancel()
	ns.client.Close()
	ns.gatewayConn.Close()
	ns.server.Stop()
	ns.wg.Wait()
}

// strictCodec drops from each request the fields that this build does not know.
type strictCodec struct{ encoding.CodecV2 }

func (c strictCodec) Unmarshal(data mem.BufferSlice, v any) error {
	m, ok := v.(proto.Message)
	if !ok {
		return c.CodecV2.Unmarshal(data, v)
	}
	buf := data.MaterializeToBuffer(mem.DefaultBufferPool())
	defer buf.Free()
	if isStub(buf) {
		m.ProtoReflect().SetUnknown(rejectionMarker)
		return nil
	}
	return proto.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(buf.ReadOnlyData(), m)
}

// interceptUnary gives a call the same timeout as etcd does. Without that timeout, the node's own client would wait
// for a majority forever.
func (ns *Namespace) interceptUnary(ctx context.Context, req any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (_ any, err error) {
	observe := ns.metrics.begin("unary", info.FullMethod)
	defer func() { observe(err) }()
	if wasRejectedEarly(req) {
		return nil, rpctypes.ErrGRPCRequestTooManyRequests
	}
	if err := ns.admitRPC(ctx, info.FullMethod); err != nil {
		return nil, err
	}
	callCtx := storeContext(ctx)
	if strings.HasPrefix(info.FullMethod, "/etcdserverpb.") { // the other services may wait for locks
		var cancel context.CancelFunc
		callCtx, cancel = context.WithTimeout(callCtx, requestTimeout)
		defer cancel()
	}
	resp, err := ns.serveLimited(callCtx, req, next)
	switch {
	case err == nil:
		return resp, nil
	case callCtx.Err() != nil && ctx.Err() == nil:
		return nil, rpctypes.ErrGRPCTimeout
	case space.Cause(err) != nil:
		setNoSpaceTrailer(ctx, err)
	}
	return nil, toCallerError(ctx, info.FullMethod, err)
}

func (ns *Namespace) interceptStream(srv any, s grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) (err error) {
	kind := "server_stream"
	if info.IsClientStream {
		kind = "bidi_stream"
	}
	observe := ns.metrics.begin(kind, info.FullMethod)
	defer func() { observe(err) }()
	if err := ns.admitRPC(s.Context(), info.FullMethod); err != nil {
		return err
	}
	if err := next(srv, boundedStream{s, ns}); err != nil {
		return toCallerError(s.Context(), info.FullMethod, err)
	}
	return nil
}

// admitRPC admits a call if it has the token, the gate is open, and the import has arrived.
func (ns *Namespace) admitRPC(ctx context.Context, method string) error {
	if err := ns.authorize(ctx, method); err != nil {
		return err
	}
	if err := ns.cfg.Gate.awaitOpen(ctx); err != nil {
		return toCallerError(ctx, method, err)
	}
	if err := ns.awaitImport(ctx); err != nil {
		return toCallerError(ctx, method, err)
	}
	return nil
}

// spawn runs do on a goroutine that Close cancels and waits for.
func (ns *Namespace) spawn(do func(context.Context)) { ns.wg.Go(func() { do(ns.ctx) }) }

// storeContext returns the context for a call to the store. Of the caller's metadata it keeps only the require-leader
// flag, and the mark of a write that frees space.
func storeContext(ctx context.Context) context.Context {
	if space.MayUseReserve(ctx) {
		ctx = space.Reserve(ctx)
	}
	if !inprocess.IncomingRequiresLeader(ctx) {
		return ctx
	}
	return metadata.AppendToOutgoingContext(ctx, rpctypes.MetadataRequireLeaderKey, rpctypes.MetadataHasLeader)
}

// toCallerError returns err as an application's port sends it. ctx is the caller's context.
func toCallerError(ctx context.Context, method string, err error) error {
	sent := failure.ToStatusError(err)
	switch status.Code(sent) {
	case codes.Unimplemented:
		return clusterCallError(method)
	case codes.DeadlineExceeded, codes.Canceled:
		if ctx.Err() == nil && (errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled)) {
			return rpctypes.ErrGRPCTimeout
		}
	}
	return sent
}

// clusterCallError is the error for a call that concerns the whole cluster.
func clusterCallError(method string) error {
	name := method[strings.LastIndexByte(method, '/')+1:]
	do := "the node does that automatically"
	switch {
	case strings.HasPrefix(name, "Member"), name == "MoveLeader":
		do = "the cluster's administrator can use peer member ls"
	case name == "Hash", name == "HashKV", name == "Alarm", name == "Downgrade":
		do = "the cluster's administrator can check the cluster with peer status"
	case strings.Contains(method, ".Auth/"):
		do = `there are no users or roles; control who may connect with "group" or "password_file" in peer.yaml, or with peer app cert NAME DIR`
	}
	return status.Errorf(codes.PermissionDenied, "an application may not call %s, which concerns the whole cluster: %s", name, do)
}
