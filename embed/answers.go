package embed

import (
	"context"
	"fmt"
	"sync"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// pulse is the reads by which is seen whether a member answers: one at a time, on a
// goroutine of its own, since a read that waits for the disk heeds no context.
type pulse struct {
	mu   sync.Mutex
	last *beat
}

type beat struct {
	done chan struct{}
	err  error // once done is closed
}

func (p *pulse) take(read func() error) *beat {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.last != nil {
		select {
		case <-p.last.done:
		default:
			return p.last
		}
	}
	b := &beat{done: make(chan struct{})}
	p.last = b
	go func() {
		defer close(b.done)
		b.err = read()
	}()
	return b
}

// Answers returns nil if the member answers a read from its own disk within ctx, or
// cannot because it rewrites the file of its database, which takes a slow disk a
// minute. It asks no other member.
func (m *Member) Answers(ctx context.Context) error {
	ended := m.gates.Rewrites.Count()
	b := m.pulse.take(func() error {
		_, err := m.client.Get(m.life, "\x00", clientv3.WithCountOnly(), clientv3.WithSerializable())
		return err
	})
	select {
	case <-b.done:
		return b.err
	case <-ctx.Done():
	}
	if m.gates.Rewrites.Excuse(ended) {
		return nil
	}
	return fmt.Errorf("no answer: %w", context.Cause(ctx))
}
