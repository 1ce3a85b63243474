package api

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

func TestRefusalForDamage(t *testing.T) {
	for _, err := range []error{rpctypes.ErrCorrupt, rpctypes.ErrGRPCCorrupt} {
		w := httptest.NewRecorder()
		refuse(w, fmt.Errorf("put: %w", err))
		if w.Code != http.StatusServiceUnavailable || !strings.Contains(w.Body.String(), `"data-corrupt"`) {
			t.Errorf("%v gives %d %s", err, w.Code, w.Body)
		}
	}
}
