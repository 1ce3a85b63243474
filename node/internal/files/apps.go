package files

import (
	"maps"
	"net/http"
	"sync"
)

// Each application has a Keeper of its own, with its own directory, on a client behind its wall. So it
// finds a sum only among its own files, whatever it writes into its keys. Those keys hold no addresses:
// an application may not learn them, nor choose whom the node connects to.

// hidden stands in a key for the address of a node.
const hidden = "-"

// apps are the Keepers of the applications of one node.
type apps struct {
	mu  sync.Mutex
	all map[string]*Keeper
}

// App returns a Keeper for an application. It shares k's port, and its account of the disk. space is in
// bytes; if it is not positive, the application has no files here.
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

// Apps returns the Keepers of the applications, by name. It may be called on nil.
func (k *Keeper) Apps() map[string]*Keeper {
	if k == nil {
		return nil
	}
	k.apps.mu.Lock()
	defer k.apps.mu.Unlock()
	return maps.Clone(k.apps.all)
}

// inApp sends the requests of an application's Keeper to that of the same application.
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
