package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/quorate/quorate/internal/listen"
	"github.com/quorate/quorate/node/internal/api"
	"github.com/quorate/quorate/recipes"
)

// Other processes on the machine hold locks through the control socket. Those processes keep
// running if this process is killed, so their locks must not be revoked early. These locks
// therefore use the leases of a separate client. The node does not record those leases, so neither
// the next start nor a [Guard] revokes them.

// callersTTL is the minimum TTL of these leases. The node sends each holder a line of JSON every
// two seconds, and each line must guarantee that the hold lasts five more seconds.
const callersTTL = 10 * time.Second

func (n *Node) startCallers() (err error) {
	n.callers, err = recipes.New(n.runner.slot.Client(), recipes.Options{
		TTL: max(n.cfg.TTL, callersTTL), Owner: n.cfg.Name, CurrentNode: n.id, Machines: n.machines,
		Logger: n.log, Missing: n.missing, Notify: n.notify,
	})
	if err != nil {
		return fmt.Errorf("start recipes for callers: %w", err)
	}
	return nil
}

// notify adds a lock event to the node's events.
func (n *Node) notify(e recipes.Event) {
	n.events.add(Event{Type: e.Type, Name: e.Name, Text: e.Text, Fence: e.Fence})
}

// holds returns the handlers through which HTTP callers hold locks and other recipes.
func (n *Node) holds() *api.Holds {
	return &api.Holds{Room: api.AtMost(maxHolds), Caller: n.caller, API: n.api(nil), Client: func() *recipes.Client {
		if n.phase.Load() == Starting { // Start sets n.callers before it changes the phase
			return nil
		}
		return n.callers
	}}
}

type callerKey struct{}

// withCaller notes which process has opened the connection.
func withCaller(ctx context.Context, c net.Conn) context.Context {
	if u, ok := listen.Unwrap(c).(*net.UnixConn); ok {
		return context.WithValue(ctx, callerKey{}, pidOf(u))
	}
	return ctx
}

// caller returns the lock owner's name for the process that sent a request, such as box1:4711. For
// a process in another PID namespace, the name has no PID.
func (n *Node) caller(r *http.Request) string {
	if pid, _ := r.Context().Value(callerKey{}).(int); pid > 0 {
		return n.cfg.Name + ":" + strconv.Itoa(pid)
	}
	return n.cfg.Name
}

// remoteCaller names a caller of a mounted handler by its address: 10.0.0.7:51234.
func (n *Node) remoteCaller(r *http.Request) string {
	if _, _, err := net.SplitHostPort(r.RemoteAddr); err != nil { // the caller uses a Unix socket, or middleware has changed RemoteAddr
		return cmp.Or(strings.TrimPrefix(r.RemoteAddr, "@"), n.cfg.Name)
	}
	return r.RemoteAddr
}

// closeClients releases what this process and its callers hold. Callers are told to end their
// work, and get time to do so.
func (n *Node) closeClients(ctx context.Context) error {
	given := make(chan error, 1)
	go func() { given <- n.apps.close(ctx, n.callers) }()
	err := n.client.Close(ctx)
	if late := <-given; late != nil && ctx.Err() != nil {
		n.log.Warn("some callers have not closed their connections; their holds expire with their leases", "err", late)
	}
	return err
}

// rest releases what this process and its callers hold. Calls of recipes then wait until resume is
// called.
func (n *Node) rest(ctx context.Context) error {
	given := make(chan error, 1)
	go func() { given <- n.apps.rest(ctx, n.callers) }()
	return errors.Join(n.client.Rest(ctx), <-given)
}

func (n *Node) resume() {
	n.client.Resume()
	n.callers.Resume()
	n.apps.resume()
}
