package files

import (
	"context"
	"net/http"
	"sync"
	"time"

	"github.com/quorate/quorate/internal/space"
)

// A machine is mute if its member refuses its writes for a full disk, and no other member serves it. Such a
// machine cannot say in its key that it has a version, or has no room. So a put that waits asks it directly.
const (
	readOnlyHeader    = "Quorate-Files-Mute" // in the answer to /hello
	readOnlyDelay     = 3 * time.Second      // another member may take over within this time
	maxReadOnlyProbes = 8                    // a put asks only if it waits for so few machines
	reasonReadOnly    = ": its disk is nearly full, so it cannot write to the cluster"
)

// recordWrite records the outcome of a write of this node's keys.
func (rep *Keeper) recordWrite(err error) {
	if space.Cause(err) == space.ErrDiskFull {
		rep.refusedSince.CompareAndSwap(nil, new(time.Now()))
	} else if err == nil {
		rep.refusedSince.Store(nil)
	}
}

func (rep *Keeper) serveHello(w http.ResponseWriter, _ *http.Request) {
	if since := rep.refusedSince.Load(); since != nil && time.Since(*since) > readOnlyDelay {
		w.Header().Set(readOnlyHeader, "disk")
	}
	w.WriteHeader(http.StatusNoContent)
}

// probeReadOnly asks the machines that the put waits for whether they are mute.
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
		h := p.view.has[p.name][node]
		if addrs[node] == "" || h.Whole(p.record.Sum) || h.Wrong[p.record.Sum].Put == p.record.Put {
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
