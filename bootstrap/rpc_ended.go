package bootstrap

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"

	"github.com/quorate/quorate/bootstrap/rules"
)

// endedPath receives the notice that another node's process has exited.
const endedPath = "/v1/ended"

// Ended reports that a node's process has exited, and so have all processes that it started.
type Ended struct {
	Node   string  `json:"node"`   // its ID
	Leases []int64 `json:"leases"` // its leases. If empty, the caller only opens a connection
}

type endedRequest struct {
	Format  int    `json:"format"`
	Since   int    `json:"since"`
	Cluster string `json:"cluster"`
	Ended
}

func (r *RPC) handleEnded(w http.ResponseWriter, q *http.Request) {
	body, err := io.ReadAll(http.MaxBytesReader(w, q.Body, maxBodyBytes))
	if err != nil {
		http.Error(w, "the request cannot be read", http.StatusBadRequest)
		return
	}
	e, status := readEnded(body, r.cfg.Cluster)
	if status != http.StatusOK {
		http.Error(w, http.StatusText(status), status)
		return
	}
	if len(e.Leases) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(q.Context(), rpcTimeout*4/5) // leave time to send the answer
	defer cancel()
	if err := r.cfg.Ended(ctx, e); err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	}
}

func readEnded(body []byte, cluster string) (Ended, int) {
	var q endedRequest
	switch err := json.Unmarshal(body, &q); {
	case err != nil || !validVersions(q.Format, q.Since) || !rules.ValidID(q.Node):
		return Ended{}, http.StatusBadRequest
	case q.Since > RPCFormat:
		return Ended{}, http.StatusUpgradeRequired
	case q.Cluster != cluster:
		return Ended{}, http.StatusForbidden
	}
	return q.Ended, http.StatusOK
}

// ErrNotEnded says that a node could not revoke the leases of a dead node.
var ErrNotEnded = errors.New("bootstrap: leases were not revoked")

// TellEnded makes the node at addr revoke the leases of a dead node, and returns when
// that is done. The errors are those of [Asker.Ask], and [ErrNotEnded].
func (a *Asker) TellEnded(ctx context.Context, addr netip.AddrPort, e Ended) error {
	status, why, err := a.post(ctx, addr, endedPath, endedRequest{Format: RPCFormat, Since: RPCFormat, Cluster: a.cfg.Cluster, Ended: e}, 1<<10)
	switch status {
	case 0:
		return fmt.Errorf("notify %s: %w", addr, err)
	case http.StatusOK:
		return nil
	case http.StatusNotFound:
		return fmt.Errorf("notify %s: %w: its version cannot revoke the leases of a dead node", addr, ErrVersion)
	default:
		return fmt.Errorf("notify %s: %w: %s", addr, ErrNotEnded, rules.Tidy(string(bytes.TrimSpace(why)), 200))
	}
}
