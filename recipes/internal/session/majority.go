package session

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/internal/majority"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/wait"
)

// majorityProof is an engine's proof of a majority. An engine inside a node reads the node's. Any
// other engine takes it from the probes that it sends anyway. No lease ever reads it: the time of a
// lock comes from its own renewals alone.
type majorityProof struct {
	own     majority.Record
	probing atomic.Bool // reprove runs
	told    bool        // tellCopies runs; guarded by Engine.mu

	mu   sync.Mutex
	news wait.News
}

func (p *majorityProof) changed() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.news.Tell()
}

// reprovePause is the pause between two probes while there is no answer.
const reprovePause = time.Second

// Majority says whether this process is current. The channel is closed when that may have changed.
func (e *Engine) Majority() (majority.Fact, <-chan struct{}) {
	if e.Source != nil {
		return e.Source.Majority()
	}
	e.proof.mu.Lock()
	defer e.proof.mu.Unlock()
	return e.proof.own.Look().Fact(), e.proof.news.Next()
}

// Refresh asks for a new proof in the background, if the last one is old.
func (e *Engine) Refresh() {
	if e.Source != nil {
		e.Source.Refresh()
	} else if time.Since(e.proof.own.Look().Proven) >= majority.Timeout {
		e.proof.own.Asked()
		e.reprove(0)
	}
}

// asking notes a probe. The caller passes the probe's error to the result.
func (e *Engine) asking() (answered func(error)) {
	if e.Source != nil {
		return func(error) {}
	}
	e.proof.own.Asked()
	return func(err error) {
		if err == nil || Denied(err) { // a user may be allowed to read only some keys
			e.proof.own.Proved()
		} else {
			e.reprove(reprovePause)
		}
	}
}

// reprove probes after a pause, and again until any probe was answered.
func (e *Engine) reprove(pause time.Duration) {
	if !e.proof.probing.CompareAndSwap(false, true) {
		return
	}
	e.Go(func() {
		for ; wait.Sleep(e.Context, pause); pause = reprovePause {
			if !e.proof.own.Sure() {
				ctx, cancel := context.WithTimeout(e.Context, TryTimeout)
				e.Probe(ctx) // the record has the outcome
				cancel()
			}
			// A probe that failed before this store has left its retry to this goroutine.
			if e.proof.probing.Store(false); e.proof.own.Sure() || !e.proof.probing.CompareAndSwap(false, true) {
				return
			}
		}
	})
}

// reconsidering is a copy whose readers see whether there is proof of a majority.
type reconsidering interface{ Reconsider() }

// tellCopies tells these copies each time that the proof is lost or regained.
func (e *Engine) tellCopies() {
	for {
		_, changed := e.Majority()
		var copies []reconsidering
		e.mu.Lock()
		for _, v := range e.views {
			if c, ok := v.copy.(reconsidering); ok {
				copies = append(copies, c)
			}
		}
		e.mu.Unlock()
		for _, c := range copies {
			c.Reconsider()
		}
		select {
		case <-changed:
		case <-e.Context.Done():
			return
		}
	}
}

// Unproven returns the error for a cause from package majority.
func Unproven(cause error) error {
	return &problem.Error{Problem: problem.Problem{
		Code: "no-quorum", What: "what this process knows may be outdated", Why: cause.Error(), Do: "see the cause: peer status",
	}, Err: errors.Join(ErrNoQuorum, cause)}
}
