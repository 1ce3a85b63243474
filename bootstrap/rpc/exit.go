package rpc

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/netip"

	"github.com/quorate/quorate/bootstrap/rules"
)

// exitPath receives the notice that another node's process has exited.
const exitPath = "/v1/ended"

// An ExitNotice reports that a node's process has exited, and so have all processes that it started.
type ExitNotice struct {
	Node   string  `json:"node"`   // its ID
	Leases []int64 `json:"leases"` // its leases. If empty, the caller only opens a connection
}

type exitRequest struct {
	envelope
	ExitNotice
}

func (r exitRequest) isWellFormed() bool { return r.envelope.isWellFormed() && rules.ValidID(r.Node) }

// refuse sends a text, which the caller puts into its error.
func (exitRequest) refuse(w http.ResponseWriter, status int) {
	http.Error(w, http.StatusText(status), status)
}

func (s *Server) handleExit(w http.ResponseWriter, q *http.Request, req exitRequest) {
	if len(req.Leases) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(q.Context(), Timeout*4/5) // leave time to send the response
	defer cancel()
	if err := s.cfg.RevokeLeases(ctx, req.ExitNotice); err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	}
}

// ErrNotRevoked says that a node could not revoke the leases of a dead node.
var ErrNotRevoked = errors.New("bootstrap: leases were not revoked")

// NotifyExit makes the node at addr revoke the leases of a dead node, and returns when
// that is done. The errors are those of [Client.Probe], and [ErrNotRevoked].
func (cl *Client) NotifyExit(ctx context.Context, addr netip.AddrPort, notice ExitNotice) error {
	status, why, err := cl.post(ctx, addr, exitPath, exitRequest{newEnvelope(cl.cfg.Cluster), notice}, 1<<10)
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
