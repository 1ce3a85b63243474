package embed

import (
	"context"
	"net/http"
	"net/url"
	"slices"
	"sync"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver"

	"github.com/quorate/quorate/embed/internal/raftport"
)

// detours redirects etcd's HTTP requests to a member's current address while the member list has a
// stale one. It handles the requests that are not raft messages, such as lease renewals. At an
// address that does not answer, a renewal would hang for longer than the TTL of a short lease.
//
// When this member stops, detours also cancels etcd's requests for the versions of other members.
// etcd's stop waits for those requests, and each unresponsive member would delay the stop by seven
// seconds.
type detours struct {
	mu      sync.Mutex
	members map[types.ID]detour
	srv     *etcdserver.EtcdServer // nil until the first detour is added
	via     http.RoundTripper
	life    context.Context // of the member
}

// attach makes etcd's transport pass its requests to d. via is nil if a later version of etcd uses
// another type of transport.
func (d *detours) attach(life context.Context, via *http.Transport, port *raftport.Port) {
	if via != nil {
		d.life, d.via = life, via
		port.Route(via, d)
		via.RegisterProtocol("http", d)
	}
}

// A detour is a member's current address. It is valid until that member's entry in the member list
// changes.
type detour struct {
	listed []string
	to     url.URL
}

func (d *detours) known(id types.ID, to string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	x, ok := d.members[id]
	return ok && x.to.String() == to
}

func (d *detours) add(srv *etcdserver.EtcdServer, id types.ID, to url.URL) {
	x := srv.Cluster().Member(id)
	if x == nil {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.srv == nil {
		d.srv, d.members = srv, map[types.ID]detour{}
	}
	d.members[id] = detour{listed: x.PeerURLs, to: to}
}

// find looks up the member whose address in the member list is host. It returns that member's ID and
// current host.
func (d *detours) find(host string) (id types.ID, now string, ok bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for id, x := range d.members {
		m := d.srv.Cluster().Member(id)
		if m == nil || !slices.Equal(m.PeerURLs, x.listed) {
			delete(d.members, id) // the member's entry has changed since the detour was added
			continue
		}
		for _, listed := range x.listed {
			if u, err := url.Parse(listed); err == nil && u.Host == host && host != x.to.Host {
				return id, x.to.Host, true
			}
		}
	}
	return 0, "", false
}

type (
	detoured struct{}
	bounded  struct{}
)

// RoundTrip is called by etcd's own transport, which sends the request unchanged if RoundTrip
// returns ErrSkipAltProtocol.
func (d *detours) RoundTrip(req *http.Request) (*http.Response, error) {
	if req.Context().Value(detoured{}) != nil { // redirect only once: the new address may be another member's old one
		return nil, http.ErrSkipAltProtocol
	}
	if req.Method == http.MethodGet && req.Context().Value(bounded{}) == nil {
		return d.whileAlive(req)
	}
	id, now, ok := d.find(req.URL.Host)
	if !ok {
		return nil, http.ErrSkipAltProtocol
	}
	there := req.Clone(context.WithValue(req.Context(), detoured{}, true))
	there.URL.Host, there.Host = now, ""
	resp, err := d.via.RoundTrip(there)
	if err != nil && req.Context().Err() == nil {
		d.forget(id) // the member may have moved again
	}
	return resp, err
}

// whileAlive sends a request that is cancelled when the member ends. That is safe because a GET changes
// nothing.
func (d *detours) whileAlive(req *http.Request) (*http.Response, error) {
	ctx, cancel := context.WithCancelCause(context.WithValue(req.Context(), bounded{}, true))
	stop := context.AfterFunc(d.life, func() { cancel(context.Cause(d.life)) })
	end := func(cause error) { stop(); cancel(cause) }
	resp, err := d.via.RoundTrip(req.WithContext(ctx))
	if err != nil {
		end(nil)
		return nil, err
	}
	resp.Body = endingBody{resp.Body, end}
	return resp, nil
}

func (d *detours) forget(id types.ID) {
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.members, id)
}
