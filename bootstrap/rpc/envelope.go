package rpc

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/netip"
)

// Format is the version of the cluster RPC that this build speaks. This build understands any message whose Since is at
// most this version.
const Format = 1

// An envelope begins every JSON request, and the response to a probe. Unknown fields of a message are ignored.
type envelope struct {
	Format  int    `json:"format"`
	Since   int    `json:"since"` // the oldest format that can read the message
	Cluster string `json:"cluster"`
}

func newEnvelope(cluster string) envelope {
	return envelope{Format: Format, Since: Format, Cluster: cluster}
}

// A request is a struct that embeds an envelope. It may override isWellFormed and refuse.
type request interface {
	header() envelope
	isWellFormed() bool
	refuse(w http.ResponseWriter, status int)
}

func (e envelope) header() envelope { return e }

func (e envelope) isWellFormed() bool { return 1 <= e.Since && e.Since <= e.Format }

func (envelope) refuse(w http.ResponseWriter, status int) { w.WriteHeader(status) }

// parseRequest decodes a request, and checks its envelope. The status is 200 if the request may be served.
func parseRequest[R request](body []byte, cluster string) (req R, status int) {
	switch err := json.Unmarshal(body, &req); {
	case err != nil || !req.isWellFormed():
		return *new(R), http.StatusBadRequest
	case req.header().Since > Format:
		return req, http.StatusUpgradeRequired
	case req.header().Cluster != cluster:
		return req, http.StatusForbidden
	}
	return req, http.StatusOK
}

// readBody returns the body of a request. If ok is false, it has sent the response.
func readBody(w http.ResponseWriter, q *http.Request) (body []byte, ok bool) {
	body, err := io.ReadAll(http.MaxBytesReader(w, q.Body, maxBodyBytes))
	if err != nil {
		http.Error(w, "the request cannot be read", http.StatusBadRequest)
	}
	return body, err == nil
}

// checkEnvelope returns a handler that calls serve only for well-formed requests from that cluster.
func checkEnvelope[R request](cluster string, serve func(http.ResponseWriter, *http.Request, R)) http.HandlerFunc {
	return func(w http.ResponseWriter, q *http.Request) {
		body, ok := readBody(w, q)
		if !ok {
			return
		}
		req, status := parseRequest[R](body, cluster)
		if status != http.StatusOK {
			req.refuse(w, status)
			return
		}
		serve(w, q, req)
	}
}

// An addressedRequest is meant for one node.
type addressedRequest struct {
	envelope
	Node    string          `json:"node"` // the ID of the node that is meant; another one may have its address
	Payload json.RawMessage `json:"ask,omitempty"`
}

// requireNodeID is like checkEnvelope, but also refuses requests that are meant for another node.
func (s *Server) requireNodeID(serve func(http.ResponseWriter, *http.Request, addressedRequest)) http.HandlerFunc {
	return checkEnvelope(s.cfg.Cluster, func(w http.ResponseWriter, q *http.Request, req addressedRequest) {
		if req.Node != s.cfg.PeerStatus().ID {
			req.refuse(w, http.StatusForbidden)
			return
		}
		serve(w, q, req)
	})
}

// An endpoint describes one kind of request to [Client.call].
type endpoint struct {
	path        string
	maxBytes    int    // of the response
	unsupported string // what is said of a node that does not know the request
}

// call sends req to the node at addr, and returns the body of its response. The errors are those of [Client.Probe].
func (cl *Client) call(ctx context.Context, addr netip.AddrPort, e endpoint, req request) ([]byte, error) {
	status, b, err := cl.post(ctx, addr, e.path, req, int64(e.maxBytes)+1)
	switch {
	case err != nil:
	case status == http.StatusNotFound || status == http.StatusUpgradeRequired:
		err = fmt.Errorf("%w: %s", ErrVersion, e.unsupported)
	case status != http.StatusOK || len(b) > e.maxBytes:
		err = fmt.Errorf("%w: it responds with status %d and %d bytes", ErrStranger, status, len(b))
	default:
		return b, nil
	}
	return nil, fmt.Errorf("query %s: %w", addr, err)
}
