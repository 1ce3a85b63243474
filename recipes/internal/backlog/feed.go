package backlog

import (
	"bytes"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/recipes/internal/session"
)

// The keys of a queue that consumers follow, below q/.
const (
	ItemPart     = "i/"      // + <id>
	ConsumerPart = "c/"      // + <lease-hex>.<n>
	BreakPart    = "b/"      // + <fence>/<id>
	CancelPart   = "cancel/" // + <id>
	PausedPart   = "paused"
	LimitPart    = "limit"
	CutPart      = "cut"
)

// Reset takes the whole queue. skip is the length of the keys' common prefix. wall is the
// wall-clock time. It is used for delays that began earlier.
func (b *Backlog) Reset(kvs []*mvccpb.KeyValue, skip int, now session.Instant, wall time.Time) (claims []*mvccpb.KeyValue) {
	since := func(at int64) time.Duration { return max(wall.Sub(time.UnixMilli(at)), 0) }
	var cut *mvccpb.KeyValue
	b.Paused = false
	b.Limits = Limits{}
	b.Breaks = nil
	clear(b.CancelRequests)
	items, consumers := map[string]bool{}, map[string]bool{}
	for _, kv := range kvs {
		if id, ok := bytes.CutPrefix(kv.Key[skip:], []byte(ItemPart)); ok {
			b.put(id, kv, now, since)
			if it := b.Items[string(id)]; it != nil {
				items[it.ID] = true
			}
			continue
		}
		part := string(kv.Key[skip:])
		if id, ok := strings.CutPrefix(part, ConsumerPart); ok {
			consumers[id] = true
			b.appear(id, kv)
			claims = append(claims, kv)
		} else if request, ok := strings.CutPrefix(part, BreakPart); ok {
			b.noteBreak(request, false)
		} else if id, ok := strings.CutPrefix(part, CancelPart); ok {
			setMember(b.CancelRequests, id, true)
		} else if part == PausedPart {
			b.Paused = true
		} else if part == LimitPart {
			b.Limits = LimitsOf(kv.Value)
		} else if part == CutPart {
			cut = kv
		}
	}
	b.setCut(cut)
	for id := range b.Items {
		if !items[id] {
			b.remove([]byte(id))
		}
	}
	for id := range b.Consumers {
		if !consumers[id] {
			b.vanish(id)
		}
	}
	b.arrange(now)
	return claims
}

// Apply applies new events. Delays in them count from now, so dates do not matter.
func (b *Backlog) Apply(events []*clientv3.Event, skip int, now session.Instant) (claims []*clientv3.Event) {
	justNow := func(int64) time.Duration { return 0 }
	for _, e := range events {
		gone := e.Type == mvccpb.Event_DELETE
		if id, ok := bytes.CutPrefix(e.Kv.Key[skip:], []byte(ItemPart)); ok {
			b.noteChange(b.Items[string(id)], gone, now)
			if gone {
				b.remove(id)
			} else {
				b.put(id, e.Kv, now, justNow)
			}
			continue
		}
		part := string(e.Kv.Key[skip:])
		if id, ok := strings.CutPrefix(part, ConsumerPart); ok {
			claims = append(claims, e)
			if gone {
				b.vanish(id)
			} else {
				b.appear(id, e.Kv)
			}
		} else if request, ok := strings.CutPrefix(part, BreakPart); ok {
			b.noteBreak(request, gone)
		} else if id, ok := strings.CutPrefix(part, CancelPart); ok {
			setMember(b.CancelRequests, id, !gone)
		} else if part == PausedPart {
			b.Paused = !gone
		} else if part == LimitPart {
			b.Limits = LimitsOf(e.Kv.Value) // a deletion has no value
		} else if part == CutPart && gone {
			b.setCut(nil)
		} else if part == CutPart {
			b.setCut(e.Kv)
		}
	}
	b.arrange(now)
	return claims
}
