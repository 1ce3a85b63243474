package rpc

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

// exitPath receives the notice that another node's process has exited.
const exitPath = "/v1/ended"

// ExitNotice reports that a node's process has exited, and so have all processes that it started.
type ExitNotice struct {
	Node   string  `json:"node"`   // its ID
	Leases []int64 `json:"leases"` // its leases. If empty, the caller only opens a connection
}

type exitRequest struct {
	Format  int    `json:"format"`
	Since   int    `json:"since"`
	Cluster string `json:"cluster"`
	ExitNotice
}

func (s *Server) handleExit(w http.ResponseWriter, q *http.Request) {
	body, err := io.ReadAll(http.MaxBytesReader(w, q.Body, maxBodyBytes))
	if err != nil {
		http.Error(w, "the request cannot be read", http.StatusBadRequest)
		return
	}
	notice, status := readEnded(body, s.cfg.Cluster)
	if status != http.StatusOK {
		http.Error(w, http.StatusText(status), status)
		return
	}
	if len(notice.Leases) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(q.Context(), Timeout*4/5) // leave time to send the answer
	defer cancel()
	if err := s.cfg.RevokeLeases(ctx, notice); err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	}
}

func readEnded(body []byte, cluster string) (ExitNotice, int) {
	var q exitRequest
	switch err := json.Unmarshal(body, &q); {
	case err != nil || !validVersions(q.Format, q.Since) || !rules.ValidID(q.Node):
		return ExitNotice{}, http.StatusBadRequest
	case q.Since > Format:
		return ExitNotice{}, http.StatusUpgradeRequired
	case q.Cluster != cluster:
		return ExitNotice{}, http.StatusForbidden
	}
	return q.ExitNotice, http.StatusOK
}

// ErrNotRevoked says that a node could not revoke the leases of a dead node.
var ErrNotRevoked = errors.New("bootstrap: leases were not revoked")

// NotifyExit makes the node at addr revoke the leases of a dead node, and returns when
// that is done. The errors are those of [Client.Probe], and [ErrNotRevoked].
func (cl *Client) NotifyExit(ctx context.Context, addr netip.AddrPort, notice ExitNotice) error {
	status, why, err := cl.post(ctx, addr, exitPath, exitRequest{Format: Format, Since: Format, Cluster: cl.cfg.Cluster, ExitNotice: notice}, 1<<10)
	switch status {
	case 0:
		return fmt.Errorf("notify %s: %w", addr, err)
	case http.StatusOK:
		return nil
	case http.StatusNotFound:
		return fmt.Errorf("notify %s: %w: its version cannot revoke the leases of a dead node", addr, ErrVersion)
	default:
		return fmt.Errorf("notify %s: %w: %s", addr, ErrNotRevoked, rules.Tidy(string(bytes.TrimSpace(why)), 200))
	}
}
