package registry

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"os/signal"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.etcd.io/etcd/client/v3/naming/endpoints"
	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

// The arguments with which the benchmark's program runs [Server] and [Clients].
const (
	ServerArg  = "registry-server"
	ClientsArg = "registry-clients"
)

const (
	webService = "web"
	rpcService = "rpc"
	etcdTarget = "stock"

	warmUp     = 5 * time.Second
	handleTime = 2 * time.Millisecond
)

// A childConfig is the first line of a child's input.
type childConfig struct{ Socket, Host string }

// Server serves HTTP and gRPC until SIGTERM, and rejects requests while it warms up. It registers with a health check
// before it listens. It adds its endpoint for etcd's resolver once it is ready, with the same TTL.
func Server(stdin io.Reader) error {
	stopping, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	ctx := context.Background()
	var cfg childConfig
	if err := json.NewDecoder(stdin).Decode(&cfg); err != nil {
		return err
	}
	c, err := node.Dial(ctx, cfg.Socket)
	if err != nil {
		return err
	}
	defer c.Close(ctx)
	readyAt := time.Now().Add(warmUp)
	handle := func(context.Context) error {
		if time.Now().Before(readyAt) {
			return errors.New("warming up")
		}
		time.Sleep(handleTime)
		return nil
	}
	webAddr, rpcAddr, checked := cfg.Host+":80", cfg.Host+":90", recipes.RegisterOptions{Check: &recipes.Check{Probe: handle}}
	webInstance, errWeb := c.Register(ctx, recipes.Instance{Service: webService, Addr: webAddr}, checked)
	rpcInstance, errRPC := c.Register(ctx, recipes.Instance{Service: rpcService, Addr: rpcAddr}, checked)
	webListener, errWebPort := net.Listen("tcp", webAddr)
	rpcListener, errRPCPort := net.Listen("tcp", rpcAddr)
	if err := errors.Join(errWeb, errRPC, errWebPort, errRPCPort); err != nil {
		return err
	}
	web := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if handle(r.Context()) != nil {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	})}
	go web.Serve(webListener)
	defer web.Shutdown(ctx)
	rpc := grpc.NewServer(grpc.UnaryInterceptor(func(ctx context.Context, _ any, _ *grpc.UnaryServerInfo, _ grpc.UnaryHandler) (any, error) {
		return &healthpb.HealthCheckResponse{}, handle(ctx)
	}))
	healthpb.RegisterHealthServer(rpc, health.NewServer())
	go rpc.Serve(rpcListener)
	defer rpc.GracefulStop()

	time.Sleep(time.Until(readyAt))
	endpoint, err := addEndpoint(ctx, c.Etcd(), rpcAddr)
	if err != nil {
		return err
	}
	<-stopping.Done()
	err = errors.Join(webInstance.Close(ctx), rpcInstance.Close(ctx), endpoint.Close())
	time.Sleep(time.Second) // until the clients know
	return err
}

// addEndpoint registers an address as etcd's documentation shows.
func addEndpoint(ctx context.Context, c *clientv3.Client, addr string) (io.Closer, error) {
	session, err := concurrency.NewSession(c, concurrency.WithTTL(int(recipes.DefaultTTL.Seconds())))
	if err != nil {
		return nil, err
	}
	m, err := endpoints.NewManager(c, etcdTarget)
	if err != nil {
		return nil, err
	}
	return session, m.AddEndpoint(ctx, etcdTarget+"/"+addr, endpoints.Endpoint{Addr: addr}, clientv3.WithLease(session.Lease()))
}
