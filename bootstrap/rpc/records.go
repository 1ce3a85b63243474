package rpc

import (
	"context"
	"fmt"
	"net/http"
	"net/netip"
	"time"
)

// recordsPath is where a node is asked for its journal, or for its part of a report.
const recordsPath = "/v1/records"

const (
	maxRecordsBytes = 16 << 20
	recordsTimeout  = time.Minute
)

func (s *Server) routeRecords(mux *http.ServeMux) {
	if s.cfg.Records == nil {
		return
	}
	mux.HandleFunc("POST "+recordsPath, s.requireNodeID(func(w http.ResponseWriter, q *http.Request, ask []byte) {
		// The answer may take longer than the usual time-outs of both sides allow.
		c := http.NewResponseController(w)
		c.SetReadDeadline(time.Time{})
		c.SetWriteDeadline(time.Now().Add(recordsTimeout))
		c.Flush()
		w.Write(s.cfg.Records(q.Context(), ask))
	}))
}

// Records sends the JSON ask to the node with that ID at addr, and returns what [ServerConfig].Records answers
// there. The errors are those of [Client.Probe].
func (cl *Client) Records(ctx context.Context, addr netip.AddrPort, node string, ask []byte) ([]byte, error) {
	fail := func(err error) ([]byte, error) { return nil, fmt.Errorf("query %s: %w", addr, err) }
	status, b, err := cl.post(ctx, addr, recordsPath,
		addressedRequest{Format: Format, Since: Format, Cluster: cl.cfg.Cluster, Node: node, Payload: ask}, maxRecordsBytes+1)
	switch {
	case err != nil:
		return fail(err)
	case status == http.StatusNotFound || status == http.StatusUpgradeRequired:
		return fail(fmt.Errorf("%w: it keeps no journal", ErrVersion))
	case status != http.StatusOK || len(b) > maxRecordsBytes:
		return fail(fmt.Errorf("%w: it responds with status %d and %d bytes", ErrStranger, status, len(b)))
	}
	return b, nil
}
