package rpc

import (
	"context"
	"fmt"
	"net/http"
	"net/netip"
)

// problemsPath is where a node is asked for its current problems. A node is asked only if its [rules.PeerStatus] or
// gossip has a digest of problems.
const problemsPath = "/v1/problems"

const maxProblemsBytes = 2 << 20

func (s *Server) routeProblems(mux *http.ServeMux) {
	if s.cfg.Problems == nil {
		return
	}
	mux.HandleFunc("POST "+problemsPath, s.requireNodeID(func(w http.ResponseWriter, _ *http.Request, _ []byte) {
		w.Header().Set("Content-Type", "application/json")
		w.Write(s.cfg.Problems())
	}))
}

// Problems returns what [ServerConfig].Problems answers on the node with that ID at addr. The errors are those
// of [Client.Probe].
func (cl *Client) Problems(ctx context.Context, addr netip.AddrPort, node string) ([]byte, error) {
	status, b, err := cl.post(ctx, addr, problemsPath,
		addressedRequest{Format: Format, Since: Format, Cluster: cl.cfg.Cluster, Node: node}, maxProblemsBytes+1)
	switch {
	case err != nil:
	case status == http.StatusNotFound || status == http.StatusUpgradeRequired:
		err = fmt.Errorf("%w: it does not report its problems", ErrVersion)
	case status != http.StatusOK || len(b) > maxProblemsBytes:
		err = fmt.Errorf("%w: it responds with status %d and %d bytes", ErrStranger, status, len(b))
	default:
		return b, nil
	}
	return nil, fmt.Errorf("ask %s for its problems: %w", addr, err)
}
