package files

import (
	"maps"
	"net/http"
	"sync"
)

// Each application has its own Replicator, directory and namespaced etcd client. Whatever it writes into its keys, a
// checksum is therefore looked up only among its own files. Its keys hold no node addresses: an application must not
// learn them, nor choose where the node connects to.

// redactedAddr replaces the address of a node in an application's keys.
const redactedAddr = "-"

type appReplicators struct {
	mu  sync.Mutex
	all map[string]*Replicator
}

// App returns a Replicator for an application, which shares rep's port and disk space accounting. space is in bytes;
// if it is not positive, the application stores no files here.
func (rep *Replicator) App(name, dir string, space int64) *Replicator {
	cfg := rep.cfg
	cfg.Dir = dir
	cfg.Space = space
	cfg.Log = cfg.Log.With("app", name)
	cfg.Event = func(files, text string) { rep.cfg.Event(files, text+", of application "+name) }
	if space <= 0 || !rep.storesFiles() {
		cfg.Space = -1
	}
	app := newReplicator(rep.ctx, cfg, rep)
	app.app = name
	rep.apps.mu.Lock()
	defer rep.apps.mu.Unlock()
	if rep.apps.all == nil {
		rep.apps.all = map[string]*Replicator{}
	}
	rep.apps.all[name] = app
	return app
}

// Apps returns the Replicators of the applications, by name. It may be called on a nil Replicator.
func (rep *Replicator) Apps() map[string]*Replicator {
	if rep == nil {
		return nil
	}
	rep.apps.mu.Lock()
	defer rep.apps.mu.Unlock()
	return maps.Clone(rep.apps.all)
}

// appTransport routes the requests of an application's Replicator to the same application's Replicator on the other
// node.
type appTransport struct {
	*http.Transport
	app string
}

func (t appTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if t.app != "" {
		r = r.Clone(r.Context())
		r.URL.Path = "/app/" + t.app + r.URL.Path
	}
	return t.Transport.RoundTrip(r)
}
