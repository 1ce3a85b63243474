package appwall

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"strings"
	"sync"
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
)

const (
	answerTimeout = 7 * time.Second // the same as etcd's request timeout
	maxRequest    = 1536 << 10      // bytes, as in a standard etcd
	maxStreams    = 4096            // concurrent calls on one connection
	workers       = 32              // goroutines that keep their stacks from call to call
	window        = 256 << 10       // a fixed window avoids the pings that gRPC sends to size it
)

// Config describes one application on one node.
type Config struct {
	Name  string                   // the application's name, which has no slash
	Quota int64                    // bytes
	Store grpc.ClientConnInterface // reaches the whole store; this package modifies its answers in place
	Log   *slog.Logger

	// MemberList uses the fields below.
	NodeID, NodeName string
	SocketURL        string
	PortURL          func() string // nil if there is no port; an https URL is reachable from other machines
}

// A World is the store as one application sees it.
type World struct {
	cfg    Config
	wall   wall
	part   Part
	leases leases
	quota  quota

	kv          pb.KVClient
	watch       pb.WatchClient
	lease       pb.LeaseClient
	maintenance pb.MaintenanceClient

	server *grpc.Server
	pipe   *bufconn.Listener // connects the clients own and json to server, which prefixes their keys
	own    *clientv3.Client
	json   *grpc.ClientConn

	life context.Context
	end  context.CancelFunc
	work sync.WaitGroup
}

// New returns a world that serves nobody yet. The caller closes it.
func New(cfg Config) (*World, error) {
	w := &World{
		cfg: cfg, wall: newWall(cfg.Name, cfg.Log), part: PartOf(cfg.Store, cfg.Name), pipe: bufconn.Listen(64 << 10),
		kv: pb.NewKVClient(cfg.Store), watch: pb.NewWatchClient(cfg.Store), lease: pb.NewLeaseClient(cfg.Store), maintenance: pb.NewMaintenanceClient(cfg.Store),
	}
	w.leases.part = w.part
	w.quota = quota{most: cfg.Quota, count: w.count, fill: w.fill, now: time.Now}
	dial := []grpc.DialOption{
		grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithNoProxy(),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return w.pipe.DialContext(ctx) }),
	}
	var err error
	if w.json, err = grpc.NewClient("passthrough:///app", append(dial, grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32)))...); err != nil {
		return nil, fmt.Errorf("connect the gateway: %w", err)
	}
	if w.own, err = clientv3.New(clientv3.Config{Endpoints: []string{"in-process"}, DialOptions: dial, Logger: zap.NewNop()}); err != nil {
		w.json.Close()
		return nil, fmt.Errorf("connect the application's own client: %w", err)
	}
	w.life, w.end = context.WithCancel(context.Background())
	w.server = grpc.NewServer(
		grpc.ForceServerCodecV2(knownFields{encoding.GetCodecV2(protocodec.Name)}),
		grpc.MaxRecvMsgSize(maxRequest+512<<10), grpc.MaxSendMsgSize(math.MaxInt32), grpc.MaxConcurrentStreams(maxStreams),
		grpc.NumStreamWorkers(workers), grpc.StaticStreamWindowSize(window), grpc.StaticConnWindowSize(4*window), grpc.WaitForHandlers(true),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: 5 * time.Second}),
		grpc.UnaryInterceptor(unary), grpc.StreamInterceptor(streaming),
	)
	pb.RegisterKVServer(w.server, kvService{World: w})
	pb.RegisterWatchServer(w.server, &watchService{World: w})
	pb.RegisterLeaseServer(w.server, leaseService{World: w})
	pb.RegisterClusterServer(w.server, clusterService{World: w})
	pb.RegisterMaintenanceServer(w.server, maintenanceService{World: w})
	pb.RegisterAuthServer(w.server, authService{World: w})
	v3lockpb.RegisterLockServer(w.server, v3lock.NewLockServer(w.own))
	v3electionpb.RegisterElectionServer(w.server, v3election.NewElectionServer(w.own))
	healthpb.RegisterHealthServer(w.server, health.NewServer())
	w.Serve(w.pipe)
	return w, nil
}

// Serve answers gRPC on l, until l or the world is closed.
func (w *World) Serve(l net.Listener) { w.work.Go(func() { w.server.Serve(l) }) }

// Client returns an etcd client that sees only the application's keys. It ends when the world is closed.
func (w *World) Client() *clientv3.Client { return w.own }

// Close ends all calls and connections, and waits for them.
func (w *World) Close() {
	w.end()
	w.own.Close()
	w.json.Close()
	w.server.Stop()
	w.work.Wait()
}

// knownFields drops from each request the fields that this build does not know.
type knownFields struct{ encoding.CodecV2 }

func (c knownFields) Unmarshal(data mem.BufferSlice, v any) error {
	m, ok := v.(proto.Message)
	if !ok {
		return c.CodecV2.Unmarshal(data, v)
	}
	buf := data.MaterializeToBuffer(mem.DefaultBufferPool())
	defer buf.Free()
	return proto.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(buf.ReadOnlyData(), m)
}

// unary gives a call the same timeout as etcd does. Without that timeout, the node's own client would wait
// for a majority for ever.
func unary(ctx context.Context, req any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	bound := passed(ctx)
	if strings.HasPrefix(info.FullMethod, "/etcdserverpb.") { // the other services may wait for locks
		var cancel context.CancelFunc
		bound, cancel = context.WithTimeout(bound, answerTimeout)
		defer cancel()
	}
	answer, err := next(bound, req)
	switch {
	case err == nil:
		return answer, nil
	case bound.Err() != nil && ctx.Err() == nil:
		return nil, rpctypes.ErrGRPCTimeout
	}
	return nil, onWire(ctx, info.FullMethod, err)
}

func streaming(srv any, s grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) error {
	if err := next(srv, s); err != nil {
		return onWire(s.Context(), info.FullMethod, err)
	}
	return nil
}

// passed returns the context for a call to the store. It keeps only the require-leader flag of the caller's
// metadata.
func passed(ctx context.Context) context.Context {
	if !inprocess.IncomingRequiresLeader(ctx) {
		return ctx
	}
	return metadata.AppendToOutgoingContext(ctx, rpctypes.MetadataRequireLeaderKey, rpctypes.MetadataHasLeader)
}

// onWire returns err as etcd would send it. ctx is the caller's context.
func onWire(ctx context.Context, method string, err error) error {
	var known rpctypes.EtcdError
	_, coded := status.FromError(err)
	switch {
	case status.Code(err) == codes.Unimplemented:
		return refusal(method)
	case coded:
		return err
	case errors.As(err, &known):
		return status.Error(known.Code(), known.Error())
	case errors.Is(err, failure.ErrStopped):
		return rpctypes.ErrGRPCStopped
	case ctx.Err() == nil && (errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled)):
		return rpctypes.ErrGRPCTimeout
	}
	return status.FromContextError(err).Err()
}

// refusal is the answer to a call that concerns the whole cluster.
func refusal(method string) error {
	name := method[strings.LastIndexByte(method, '/')+1:]
	do := "the node does that automatically"
	switch {
	case name == "Snapshot":
		do = "the cluster's administrator can use peer snapshot save"
	case strings.HasPrefix(name, "Member"), name == "MoveLeader":
		do = "the cluster's administrator can use peer member"
	case name == "Hash", name == "HashKV", name == "Alarm", name == "Downgrade":
		do = "the cluster's administrator can check the cluster with peer status"
	case strings.Contains(method, ".Auth/"):
		do = "there are no users or roles; control who may connect with the setting group in peer.yaml, or with peer app cert"
	}
	return status.Errorf(codes.PermissionDenied, "an application may not call %s, which concerns the whole cluster: %s", name, do)
}
