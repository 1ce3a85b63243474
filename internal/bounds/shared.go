package bounds

import (
	"bytes"
	"context"
	"sync"

	"go.etcd.io/etcd/api/v3/mvccpb"
)

// Shared lets the in-process watches of one consumer share the bytes of keys and values with the store
// and with each other. Else a thousand watches of one large key would make a thousand copies. The consumer
// may change the fields of an event, but not those bytes. The zero value is ready to use.
type Shared struct {
	mu        sync.Mutex
	prevCache [8]prevValue // the last large ones that were read
	next      int
}

type prevValue struct {
	kv         *mvccpb.KeyValue
	replacedAt int64 // the revision that has replaced it
}

const largeValue = 4 << 10

type sharedKey struct{}

// NewContext returns a context whose watches use s.
func (s *Shared) NewContext(ctx context.Context) context.Context {
	return context.WithValue(ctx, sharedKey{}, s)
}

// SharedFromContext returns the Shared of a watch's context, or nil.
func SharedFromContext(ctx context.Context) *Shared {
	s, _ := ctx.Value(sharedKey{}).(*Shared)
	return s
}

// Event returns the consumer's copy of e. If withPrev is set, previous reads the previous value.
func (s *Shared) Event(e *mvccpb.Event, withPrev bool, previous func(*mvccpb.KeyValue) *mvccpb.KeyValue) *mvccpb.Event {
	c := &mvccpb.Event{Type: e.Type, Kv: shallowCopy(e.Kv)}
	if !withPrev {
		return c
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, f := range s.prevCache {
		if f.replacedAt == e.Kv.ModRevision && bytes.Equal(f.kv.Key, e.Kv.Key) {
			c.PrevKv = shallowCopy(f.kv)
			return c
		}
	}
	c.PrevKv = previous(e.Kv)
	if len(c.PrevKv.GetValue()) >= largeValue {
		s.prevCache[s.next] = prevValue{shallowCopy(c.PrevKv), e.Kv.ModRevision}
		s.next = (s.next + 1) % len(s.prevCache)
	}
	return c
}

func shallowCopy(kv *mvccpb.KeyValue) *mvccpb.KeyValue {
	return &mvccpb.KeyValue{Key: kv.Key, Value: kv.Value, CreateRevision: kv.CreateRevision, ModRevision: kv.ModRevision, Version: kv.Version, Lease: kv.Lease}
}
