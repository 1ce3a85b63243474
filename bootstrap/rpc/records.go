package rpc

import (
	"context"
	"net/http"
	"net/netip"
	"time"
)

// recordsEndpoint is where a node is asked for its journal, or for its part of a report.
var recordsEndpoint = endpoint{path: "/v1/records", maxBytes: 16 << 20, unsupported: "it keeps no journal"}

const recordsTimeout = time.Minute

func (s *Server) handleRecords(w http.ResponseWriter, q *http.Request, req addressedRequest) {
	// The response may take longer than the usual time-outs of both sides allow.
	c := http.NewResponseController(w)
	c.SetReadDeadline(time.Time{})
	c.SetWriteDeadline(time.Now().Add(recordsTimeout))
	c.Flush()
	w.Write(s.cfg.Records(q.Context(), req.Payload))
}

// Records sends a query in JSON to the node with that ID at addr, and returns the result of its [ServerConfig].Records.
// The errors are those of [Client.Probe].
func (cl *Client) Records(ctx context.Context, addr netip.AddrPort, node string, query []byte) ([]byte, error) {
	return cl.call(ctx, addr, recordsEndpoint, addressedRequest{envelope: newEnvelope(cl.cfg.Cluster), Node: node, Payload: query})
}
