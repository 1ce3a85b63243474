package embed

import (
	"context"
	"net/http"
	"net/url"
	"slices"
	"sync"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver"
)

// detours sends etcd's other requests, beside raft's messages, to a member's current address while
// the member list is wrong. Lease renewals are among them. At a silent address, a renewal would
// hang for longer than a short lease lives.
//
// It also ends etcd's questions for the versions of other members when this member stops. etcd's stop
// waits for them, and each silent member would delay it by seven seconds.
type detours struct {
	mu      sync.Mutex
	members map[types.ID]detour
	srv     *etcdserver.EtcdServer // nil until the first one
	via     http.RoundTripper
	life    context.Context // of the member
}

// attach puts d before etcd's transport. A later etcd may have another kind, and via is nil then.
func (d *detours) attach(life context.Context, via *http.Transport) {
	if via != nil {
		d.life, d.via = life, via
		via.RegisterProtocol("https", d)
		via.RegisterProtocol("http", d)
	}
}

// A detour holds until the member's entry in the list changes.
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

// find returns where to look for the member that is listed at host.
func (d *detours) find(host string) (id types.ID, now string, ok bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for id, x := range d.members {
		m := d.srv.Cluster().Member(id)
		if m == nil || !slices.Equal(m.PeerURLs, x.listed) {
			delete(d.members, id) // the list is newer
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

// RoundTrip is called by etcd's own transport, which sends the request as it is if this returns
// ErrSkipAltProtocol.
func (d *detours) RoundTrip(req *http.Request) (*http.Response, error) {
	if req.Context().Value(detoured{}) != nil { // detour only once: another member may have had the new address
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

// whileAlive sends a request that ends with the member. A GET changes nothing, so it can end at any time.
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
