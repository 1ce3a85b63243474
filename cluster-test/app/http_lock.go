package app

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/cluster-test/resource"
	"github.com/quorate/quorate/internal/process"
)

// httpLocks is the load of locks over HTTP. A third of the names are elections. Its names are its own,
// since the resource has one fence for each name.
type httpLocks struct{ caller }

func newHTTPLocks(a *app) use { return httpLocks{newCaller(a)} }

func holdPath(i int) string {
	if i%3 == 0 {
		return fmt.Sprint("/v1/elections/http-", i)
	}
	return fmt.Sprint("/v1/locks/http-", i)
}

func (l httpLocks) work(ctx context.Context) {
	var clients sync.WaitGroup
	defer l.client.CloseIdleConnections()
	defer clients.Wait()
	for i := range l.some(lockClients) {
		clients.Go(func() {
			r := rand.New(rand.NewPCG(l.Seed, uint64(l.Life*lockClients+i)))
			for ctx.Err() == nil {
				if i < l.some(longClients) {
					l.once(ctx, i, holdPath(l.some(lockNames)+r.IntN(l.some(longNames))), upTo(r, 2*TTL), r)
				} else {
					l.once(ctx, i, holdPath(r.IntN(l.some(lockNames))), 0, r)
				}
				sleep(ctx, upTo(r, l.Pace))
			}
		})
	}
}

// A hold is what a caller knows of its lock.
type hold struct {
	id     string
	fence  int64
	last   atomic.Pointer[line] // that says held; nil once it is over
	hangUp func()               // closes the connection
}

// valid is the rule of the protocol: the last line, and the machine's clock.
func (h *hold) valid() bool {
	l := h.last.Load()
	now, _ := process.Uptime()
	return l != nil && l.From <= now.Seconds() && now.Seconds() < l.Until
}

// take returns when the caller holds it, or wait has ended. hangUp must follow.
func (l httpLocks) take(wait context.Context, path string) (*hold, error) {
	open, cancel := context.WithCancel(context.WithoutCancel(wait))
	h := &hold{}
	held := make(chan struct{})
	ended := make(chan struct{})
	h.hangUp = func() { h.last.Store(nil); cancel(); <-ended }
	var err error
	go func() {
		defer close(ended)
		defer h.last.Store(nil)
		err = l.follow(open, path, func(now line) bool {
			if now.Event == "held" {
				h.last.Store(&now)
				if h.id == "" {
					h.id, h.fence = now.Hold, now.Fence
					close(held)
				}
			}
			return now.Event == "held" || now.Event == "waiting"
		})
	}()
	select {
	case <-held:
		return h, nil
	case <-wait.Done():
	case <-ended:
	}
	h.hangUp()
	if err == nil {
		err = errors.New("the answer has ended")
	}
	return nil, err
}

// once holds one time. It ends by DELETE, or by closing the connection. Some long holders close it
// and keep writing, as if a proxy had failed. Then only the fence protects the counter.
func (l httpLocks) once(ctx context.Context, client int, path string, keep time.Duration, r *rand.Rand) {
	wait, cancel := context.WithTimeout(ctx, 100*time.Millisecond+upTo(r, time.Second)+keep)
	defer cancel()
	name := "http-lock" + path // the resource tells by the first part which load a write belongs to
	o := l.rec.Call(history.Op{Client: client, Kind: judge.Acquire, Name: name})
	h, err := l.take(wait, path)
	o.Result, o.Error = answered(err)
	if err != nil {
		l.rec.Return(o)
		return
	}
	defer h.hangUp()
	o.Fence = h.fence
	l.rec.Return(o)

	careless, until := r.IntN(2) == 0, time.Now().Add(keep)
	cut := careless && keep > 0 && r.IntN(3) == 0
	value, err := l.resource.Do(judge.Read, name, h.fence, 0)
	for err == nil && (l.look(client, name, h) || careless) {
		value++
		if _, err = l.resource.Do(judge.Write, name, h.fence, value); time.Now().After(until) || ctx.Err() != nil {
			break
		}
		if cut && time.Until(until) < keep/2 {
			h.hangUp()
		}
		sleep(ctx, min(keep, l.glance()))
	}
	if err != nil && !errors.Is(err, resource.ErrFence) {
		l.rec.Note(history.Op{Client: client, Kind: judge.Write, Name: name, Result: history.Wrong, Error: err.Error()})
	}
	if !cut && r.IntN(2) == 0 {
		o = l.rec.Call(history.Op{Client: client, Kind: judge.Release, Name: name, Fence: h.fence})
		valid := h.valid()
		o.Result, o.Error = answered(l.ask(context.WithoutCancel(ctx), http.MethodDelete, "/v1/holds/"+h.id, "", nil))
		if o.Result == history.OK && !valid { // the answer may be that of a release which began earlier
			o.Result = history.Unknown
		}
		l.rec.Return(o)
	}
}

func (l httpLocks) look(client int, name string, h *hold) bool {
	o := history.Op{Client: client, Kind: judge.HolderSample, Name: name, Fence: h.fence, Result: history.No, Call: history.Now()}
	if h.valid() {
		o.Result = history.OK
	}
	l.rec.Note(o)
	return o.Result == history.OK
}

// afterFaults checks that a caller of each node can have each lock.
func (l httpLocks) afterFaults(ctx context.Context) error {
	for i := 0; i < l.some(lockNames)+l.some(longNames); {
		h, err := l.take(ctx, holdPath(i))
		if err == nil {
			h.hangUp()
			i++
		} else if result, _ := answered(err); result == history.Wrong || ctx.Err() != nil {
			return fmt.Errorf("%s: %w", holdPath(i), err)
		} else {
			sleep(ctx, 100*time.Millisecond)
		}
	}
	return nil
}
