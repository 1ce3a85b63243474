package tenant

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"go.etcd.io/etcd/api/v3/etcdserverpb/gw"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/api/v3/version"
	electiongw "go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb/gw"
	lockgw "go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb/gw"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/quorate/quorate/internal/bounds"
)

// maxJSONBytes limits the body of a request. It is enough for the largest usual value, encoded in base64. It grows with
// Config.MaxRequest.
const maxJSONBytes = 4 << 20

// RouteJSON adds etcd's JSON API to mux: /v3/ and /version. The handler is etcd's own gateway, which calls the
// Namespace's gRPC server. The mux must be behind [Namespace.AdmitHTTP].
func (ns *Namespace) RouteJSON(mux *http.ServeMux) error {
	gateway := runtime.NewServeMux(runtime.WithMarshalerOption(runtime.MIMEWildcard, &runtime.HTTPBodyMarshaler{Marshaler: &runtime.JSONPb{
		MarshalOptions:   protojson.MarshalOptions{UseProtoNames: true},
		UnmarshalOptions: protojson.UnmarshalOptions{DiscardUnknown: true},
	}}), runtime.WithIncomingHeaderMatcher(matchHeader), runtime.WithMetadata(func(_ context.Context, r *http.Request) metadata.MD {
		return metadata.Pairs(callerKey, r.RemoteAddr)
	}))
	for _, register := range []func(context.Context, *runtime.ServeMux, *grpc.ClientConn) error{
		gw.RegisterKVHandler, gw.RegisterWatchHandler, gw.RegisterLeaseHandler, gw.RegisterClusterHandler,
		gw.RegisterMaintenanceHandler, gw.RegisterAuthHandler, lockgw.RegisterLockHandler, electiongw.RegisterElectionHandler,
	} {
		if err := register(ns.ctx, gateway, ns.gatewayConn); err != nil {
			return fmt.Errorf("route etcd's JSON API: %w", err)
		}
	}
	bounded := http.MaxBytesHandler(ns.memory.limitHTTP(gateway), maxJSONBytes*ns.cfg.MaxRequest/bounds.DefaultRequestBytes)
	serve := func(out http.ResponseWriter, r *http.Request) {
		if rest, old := strings.CutPrefix(r.URL.Path, "/v3beta/"); old { // etcd serves that path too
			r = r.Clone(r.Context())
			r.URL.Path, r.URL.RawPath = "/v3/"+rest, ""
		}
		http.NewResponseController(out).SetReadDeadline(time.Time{}) // watches and locks outlast a server's read timeout
		if r.URL.Path == "/v3/kv/range" {                            // the gateway holds the whole response until the caller has read it
			free, err := reserveResponse(r.Context(), &ns.memory.json, ns.estimateReadBytes(allKeys()))
			if err != nil {
				return
			}
			defer free()
		}
		bounded.ServeHTTP(out, r)
	}
	mux.HandleFunc("/v3/", serve)
	mux.HandleFunc("/v3beta/", serve)
	mux.HandleFunc("GET /version", func(out http.ResponseWriter, _ *http.Request) {
		out.Header().Set("Content-Type", "application/json")
		fmt.Fprintf(out, `{"etcdserver":%q,"etcdcluster":"%s.0"}`, version.Version, version.Cluster(version.Version))
	})
	return nil
}

// matchHeader returns the metadata key of a request's header. With Grpc-Metadata-Hasleader, a caller requires a raft
// leader. The gateway's own matcher drops that header since version 2.35, to which a user's module may raise ours.
func matchHeader(name string) (key string, ok bool) {
	if strings.EqualFold(name, runtime.MetadataHeaderPrefix+rpctypes.MetadataRequireLeaderKey) {
		return rpctypes.MetadataRequireLeaderKey, true
	}
	return runtime.DefaultHeaderMatcher(name)
}
