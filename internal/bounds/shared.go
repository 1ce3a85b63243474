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
	mu     sync.Mutex
	former [8]formerValue // the last large ones that were read
	next   int
}

type formerValue struct {
	kv     *mvccpb.KeyValue
	before int64 // the revision that has replaced it
}

const largeValue = 4 << 10

type sharedKey struct{}

// NewContext returns a context whose watches use s.
func (s *Shared) In(ctx context.Context) context.Context {
	return context.WithValue(ctx, sharedKey{}, s)
}

// SharedIn returns the Shared of a watch's context, or nil.
func SharedIn(ctx context.Context) *Shared {
	s, _ := ctx.Value(sharedKey{}).(*Shared)
	return s
}

// Event returns the consumer's copy of e. If withPrev is set, previous reads the previous value.
func (s *Shared) Event(e *mvccpb.Event, former bool, previous func(*mvccpb.KeyValue) *mvccpb.KeyValue) *mvccpb.Event {
	c := &mvccpb.Event{Type: e.Type, Kv: shallow(e.Kv)}
	if !former {
		return c
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, f := range s.former {
		if f.before == e.Kv.ModRevision && bytes.Equal(f.kv.Key, e.Kv.Key) {
			c.PrevKv = shallow(f.kv)
			return c
		}
	}
	c.PrevKv = previous(e.Kv)
	if len(c.PrevKv.GetValue()) >= largeValue {
		s.former[s.next] = formerValue{shallow(c.PrevKv), e.Kv.ModRevision}
		s.next = (s.next + 1) % len(s.former)
	}
	return c
}

func shallow(kv *mvccpb.KeyValue) *mvccpb.KeyValue {
	return &mvccpb.KeyValue{Key: kv.Key, Value: kv.Value, CreateRevision: kv.CreateRevision, ModRevision: kv.ModRevision, Version: kv.Version, Lease: kv.Lease}
}
