package files

import (
	"context"
	"net/http"
	"sync"
	"time"

	"github.com/quorate/quorate/internal/space"
)

// A machine is read-only if its member rejects writes because the disk is full, and it proxies to no other member. It
// cannot report success or failure in its key, so a waiting put probes it directly.
const (
	readOnlyHeader    = "Quorate-Files-Mute" // in the response to /hello
	readOnlyDelay     = 3 * time.Second      // another member may take over within this time
	maxReadOnlyProbes = 8                    // a put that waits for more machines does not probe
	reasonReadOnly    = ": its disk is nearly full, so it cannot write to the cluster"
)

// recordWrite records the outcome of a write of this node's keys.
func (rep *Replicator) recordWrite(err error) {
	if space.Cause(err) == space.ErrDiskFull {
		rep.refusedSince.CompareAndSwap(nil, new(time.Now()))
	} else if err == nil {
		rep.refusedSince.Store(nil)
	}
}

func (rep *Replicator) serveHello(w http.ResponseWriter, _ *http.Request) {
	if since := rep.refusedSince.Load(); since != nil && time.Since(*since) > readOnlyDelay {
		w.Header().Set(readOnlyHeader, "disk")
	}
	w.WriteHeader(http.StatusNoContent)
}

// probeReadOnly probes the machines that the put waits for.
func (p *put) probeReadOnly(ctx context.Context) {
	addrs := p.Nodes()
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	var wg sync.WaitGroup
	defer wg.Wait()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.readOnly, p.lastProbe = map[string]bool{}, time.Now()
	for node := range p.view.machines {
		h := p.view.inventories[p.name][node]
		if addrs[node] == "" || h.HasVersion(p.record.Sum) || h.Errors[p.record.Sum].Put == p.record.Put {
			continue
		}
		wg.Go(func() {
			readOnly, _ := p.probeStatus(ctx, addrs[node])
			p.mu.Lock()
			defer p.mu.Unlock()
			p.readOnly[node] = readOnly
		})
	}
}
