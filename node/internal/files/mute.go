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
	muteHeader = "Quorate-Files-Mute" // in the answer to /hello
	muteAfter  = 3 * time.Second      // another member may take over within this time
	mostMute   = 8                    // a put asks only if it waits for so few machines
	isMute     = ": its disk is nearly full, so it cannot write to the cluster"
)

// noteWrite records the outcome of a write of this node's keys.
func (k *Keeper) noteWrite(err error) {
	if space.Cause(err) == space.ErrDiskFull {
		k.refusedSince.CompareAndSwap(nil, new(time.Now()))
	} else if err == nil {
		k.refusedSince.Store(nil)
	}
}

func (k *Keeper) serveHello(w http.ResponseWriter, _ *http.Request) {
	if since := k.refusedSince.Load(); since != nil && time.Since(*since) > muteAfter {
		w.Header().Set(muteHeader, "disk")
	}
	w.WriteHeader(http.StatusNoContent)
}

// findMute asks the machines that the put waits for whether they are mute.
func (p *put) findMute(ctx context.Context) {
	addrs := p.Nodes()
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	var asking sync.WaitGroup
	defer asking.Wait()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mute, p.muteAsked = map[string]bool{}, time.Now()
	for node := range p.view.machines {
		h := p.view.has[p.name][node]
		if addrs[node] == "" || h.Whole(p.record.Sum) || h.Wrong[p.record.Sum].Put == p.record.Put {
			continue
		}
		asking.Go(func() {
			mute, _ := p.greet(ctx, addrs[node])
			p.mu.Lock()
			defer p.mu.Unlock()
			p.mute[node] = mute
		})
	}
}
