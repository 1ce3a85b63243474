package tenant_test

import (
	"context"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/quorate/quorate/embed/tenant"
)

// leaderRecorder forwards calls to a store, and records whether the last read of the key "probe" required a leader.
type leaderRecorder struct {
	grpc.ClientConnInterface
	required atomic.Bool
}

func (r *leaderRecorder) Invoke(ctx context.Context, method string, req, resp any, o ...grpc.CallOption) error {
	if read, ok := req.(*pb.RangeRequest); ok && strings.HasSuffix(string(read.Key), "probe") {
		md, _ := metadata.FromOutgoingContext(ctx)
		r.required.Store(slices.Contains(md.Get(rpctypes.MetadataRequireLeaderKey), rpctypes.MetadataHasLeader))
	}
	return r.ClientConnInterface.Invoke(ctx, method, req, resp, o...)
}

// As on etcd's own port, a caller of the JSON API requires a leader with a header.
func TestJSONCallRequiresLeader(t *testing.T) {
	t.Parallel()
	store := &leaderRecorder{ClientConnInterface: start(t).Etcd().ActiveConnection()}
	w := must(tenant.New(tenant.Config{Name: "shop", Quota: 1 << 20, Store: store}))
	defer w.Close()
	mux := http.NewServeMux()
	check(w.RouteJSON(mux))
	for _, want := range []bool{true, false} {
		r := httptest.NewRequestWithContext(testContext(t), "POST", "/v3/kv/range", strings.NewReader(`{"key":"cHJvYmU="}`))
		if want {
			r.Header.Set("Grpc-Metadata-Hasleader", "true")
		}
		resp := httptest.NewRecorder()
		mux.ServeHTTP(resp, r)
		if got := store.required.Load(); resp.Code != http.StatusOK || got != want {
			t.Errorf("status %d, %s; the read required a leader: %v, want %v", resp.Code, resp.Body, got, want)
		}
	}
}
