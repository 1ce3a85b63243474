package api_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/node/internal/api"
	"github.com/quorate/quorate/recipes"
)

// A failingKV fails each read with err.
type failingKV struct {
	clientv3.KV
	err error
}

func (kv failingKV) Get(context.Context, string, ...clientv3.OpOption) (*clientv3.GetResponse, error) {
	return nil, fmt.Errorf("get: %w", kv.err)
}

func TestCorruptionError(t *testing.T) {
	for _, refusal := range []error{rpctypes.ErrCorrupt, rpctypes.ErrGRPCCorrupt} {
		etcd := clientv3.NewCtxClient(t.Context())
		etcd.KV = failingKV{err: refusal}
		c, err := recipes.New(etcd)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close(t.Context())
		mux := http.NewServeMux()
		api.API{Client: func() *recipes.Client { return c }}.RouteKeys(mux)
		w := httptest.NewRecorder()
		mux.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/v1/keys/k", nil))
		if w.Code != http.StatusServiceUnavailable || !strings.Contains(w.Body.String(), `"data-corrupt"`) {
			t.Errorf("%v gives %d %s", refusal, w.Code, w.Body)
		}
	}
}
