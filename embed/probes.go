package embed

import (
	"context"
	"net/http"

	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"
)

// pooledProbes diverts the health probes of etcd's stream client, which keeps no idle connections, to a client that
// does. Otherwise each member makes a TLS handshake with each other member every four seconds.
type pooledProbes struct {
	pool *http.Transport // nil if this version of etcd hides it
}

// RoundTrip sends a probe, and leaves all other requests to the stream client.
func (p pooledProbes) RoundTrip(req *http.Request) (*http.Response, error) {
	if p.pool == nil || req.URL.Path != rafthttp.ProbingPrefix {
		return nil, http.ErrSkipAltProtocol
	}
	// The pool lacks the stream client's read timeout.
	ctx, cancel := context.WithTimeout(req.Context(), rafthttp.DefaultConnReadTimeout)
	resp, err := p.pool.RoundTrip(req.WithContext(ctx))
	if err != nil {
		cancel()
		return nil, err
	}
	resp.Body = cancelOnClose{resp.Body, func(error) { cancel() }}
	return resp, nil
}
