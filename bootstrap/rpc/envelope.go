package rpc

import (
	"encoding/json"
	"net/http"
)

// An addressedRequest is meant for one node.
type addressedRequest struct {
	Format  int             `json:"format"`
	Since   int             `json:"since"`
	Cluster string          `json:"cluster"`
	Node    string          `json:"node"` // the ID of the node that is meant; another one may have its address
	Payload json.RawMessage `json:"ask,omitempty"`
}

// requireNodeID returns a handler that calls serve only for requests that are meant for this node.
func (r *Server) requireNodeID(serve func(w http.ResponseWriter, q *http.Request, ask []byte)) http.HandlerFunc {
	return r.requireCluster(func(w http.ResponseWriter, q *http.Request, s addressedRequest) {
		if s.Node != r.cfg.PeerStatus().ID {
			w.WriteHeader(http.StatusForbidden)
			return
		}
		serve(w, q, s.Payload)
	})
}

// requireCluster returns a handler that calls serve only for valid requests from this node's cluster.
func (r *Server) requireCluster(serve func(http.ResponseWriter, *http.Request, addressedRequest)) http.HandlerFunc {
	return func(w http.ResponseWriter, q *http.Request) {
		var s addressedRequest
		switch err := json.NewDecoder(http.MaxBytesReader(w, q.Body, maxBodyBytes)).Decode(&s); {
		case err != nil || !validVersions(s.Format, s.Since):
			w.WriteHeader(http.StatusBadRequest)
		case s.Since > Format:
			w.WriteHeader(http.StatusUpgradeRequired)
		case s.Cluster != r.cfg.Cluster:
			w.WriteHeader(http.StatusForbidden)
		default:
			serve(w, q, s)
		}
	}
}
