package recipes

import (
	"context"
	"fmt"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/recipes/internal/session"
)

// maxComparedInstances keeps the cost of a registration independent of the size of its service. If all instances have
// one ID, any few of them show it.
const maxComparedInstances = 64

// warnOfHiddenInstance warns once if another node has an instance with the same ID, since readers see only the newest.
func (r *Registration) warnOfHiddenInstance() {
	if r.Wait(r.ctx) != nil {
		return
	}
	ctx, cancel := context.WithTimeout(r.ctx, session.RequestTimeout)
	defer cancel()
	prefix := session.Service.Prefix(r.service)
	found, err := r.c.engine.Etcd.Get(ctx, prefix, clientv3.WithPrefix(), clientv3.WithLimit(maxComparedInstances))
	if err != nil {
		return
	}
	own := r.Instance()
	for _, other := range serviceInfo(r.service, prefix, found.Kvs).All {
		if other.ID == own.ID && other.Node != "" && other.Node != own.Node {
			r.c.Warn(Event{Type: "instance_hidden", Name: r.service, Text: fmt.Sprintf(
				"%s is also registered on another node, at %q, and clients see only the newest of them; "+
					"unless that process has just died, give each machine its own ID, or none", r.id, other.Addr)})
			return
		}
	}
}
