package files

import (
	"maps"
	"net/http"
	"sync"
)

// Each application has its own Keeper, with its own directory, and with a client that sees only the
// application's keys. So whatever an application writes into its keys, a version's sum is looked up
// only among its own files. Its keys hold no addresses of nodes: an application must not learn them,
// nor choose where the node connects to.

// hidden replaces the address of a node in an application's keys.
const hidden = "-"

// apps are the Keepers of the applications of one node.
type apps struct {
	mu  sync.Mutex
	all map[string]*Keeper
}

// App returns a Keeper for an application. It shares k's port, and k's accounting of disk space. space
// is in bytes; if it is not positive, the application has no files here.
func (k *Keeper) App(name, dir string, space int64) *Keeper {
	cfg := k.cfg
	cfg.Dir, cfg.Space, cfg.Log = dir, space, cfg.Log.With("app", name)
	cfg.Event = func(files, text string) { k.cfg.Event(files, text+", of application "+name) }
	if space <= 0 || !k.takes() {
		cfg.Space = -1
	}
	app := newKeeper(k.life, cfg, k)
	app.app = name
	k.apps.mu.Lock()
	defer k.apps.mu.Unlock()
	if k.apps.all == nil {
		k.apps.all = map[string]*Keeper{}
	}
	k.apps.all[name] = app
	return app
}

// Apps returns the Keepers of the applications, by name. It may be called on a nil Keeper.
func (k *Keeper) Apps() map[string]*Keeper {
	if k == nil {
		return nil
	}
	k.apps.mu.Lock()
	defer k.apps.mu.Unlock()
	return maps.Clone(k.apps.all)
}

// inApp routes the requests of an application's Keeper to the same application's Keeper on the other node.
type inApp struct {
	*http.Transport
	app string
}

func (t inApp) RoundTrip(r *http.Request) (*http.Response, error) {
	if t.app != "" {
		r = r.Clone(r.Context())
		r.URL.Path = "/app/" + t.app + r.URL.Path
	}
	return t.Transport.RoundTrip(r)
}
