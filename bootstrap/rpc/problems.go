package rpc

import (
	"context"
	"net/http"
	"net/netip"
)

// problemsEndpoint is where a node is asked for its current problems. A node is asked only if its status or gossip has
// a digest of problems.
var problemsEndpoint = endpoint{path: "/v1/problems", maxBytes: 2 << 20, unsupported: "it does not report its problems"}

func (s *Server) handleProblems(w http.ResponseWriter, _ *http.Request, _ addressedRequest) {
	w.Header().Set("Content-Type", "application/json")
	w.Write(s.cfg.Problems())
}

// Problems returns the result of [ServerConfig].Problems on the node with that ID at addr. The errors are those of
// [Client.Probe].
func (cl *Client) Problems(ctx context.Context, addr netip.AddrPort, node string) ([]byte, error) {
	return cl.call(ctx, addr, problemsEndpoint, addressedRequest{envelope: newEnvelope(cl.cfg.Cluster), Node: node})
}
