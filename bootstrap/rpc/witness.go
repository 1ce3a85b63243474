package rpc

import (
	"context"
	"net/http"
	"net/netip"
)

// witnessEndpoint is where a node asks another one at which addresses it is reached.
var witnessEndpoint = endpoint{path: "/v1/witness", maxBytes: maxBodyBytes, unsupported: "it cannot be a witness"}

func (s *Server) handleWitness(w http.ResponseWriter, q *http.Request, req addressedRequest) {
	w.Write(s.cfg.Witness(q.Context(), req.Payload))
}

// Witness sends a question in JSON to whichever node of the cluster is at addr, and returns the result of its
// [ServerConfig].Witness. The errors are those of [Client.Probe].
func (cl *Client) Witness(ctx context.Context, addr netip.AddrPort, question []byte) ([]byte, error) {
	return cl.call(ctx, addr, witnessEndpoint, addressedRequest{envelope: newEnvelope(cl.cfg.Cluster), Payload: question})
}
