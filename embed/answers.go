package embed

import (
	"context"
	"fmt"
	"sync"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// pulse runs the reads that show whether a member answers. One read runs at a time,
// on its own goroutine, since a read that waits for the disk ignores its context.
type pulse struct {
	mu   sync.Mutex
	last *beat
}

type beat struct {
	done chan struct{}
	err  error // valid once done is closed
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

// Answers returns nil if the member answers a read from its own disk within ctx. It
// also returns nil while the database file is being rewritten, which can take a
// minute on a slow disk. Answers asks no other member.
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
	return fmt.Errorf("no response: %w", context.Cause(ctx))
}
