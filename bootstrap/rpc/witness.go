package rpc

import (
	"context"
	"fmt"
	"net/http"
	"net/netip"
)

// witnessPath is where a node asks another one at which addresses it is reached.
const witnessPath = "/v1/witness"

func (r *Server) routeWitness(mux *http.ServeMux) {
	if r.cfg.Witness == nil {
		return
	}
	mux.HandleFunc("POST "+witnessPath, r.requireCluster(func(w http.ResponseWriter, q *http.Request, s addressedRequest) {
		w.Write(r.cfg.Witness(q.Context(), s.Payload))
	}))
}

// Witness sends a question in JSON to whichever node of the cluster is at addr, and returns the result of its
// [ServerConfig].Witness. It fails if that node is unreachable, or has no such function.
func (cl *Client) Witness(ctx context.Context, addr netip.AddrPort, question []byte) ([]byte, error) {
	status, b, err := cl.post(ctx, addr, witnessPath,
		addressedRequest{Format: Format, Since: Format, Cluster: cl.cfg.Cluster, Payload: question}, maxBodyBytes)
	if err == nil && status != http.StatusOK {
		return nil, fmt.Errorf("ask the witness at %s: it responds with status %d", addr, status)
	}
	return b, err
}
