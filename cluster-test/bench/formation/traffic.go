package formation

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"

	"github.com/quorate/quorate/cluster-test/rig"
	"github.com/quorate/quorate/cluster-test/writer"
)

const (
	writeEvery = 2 * time.Millisecond
	writeTry   = 500 * time.Millisecond // then another node is tried, with the same key and value
	writesMost = 64                     // under way at once
)

// traffic writes keys, each once, through whichever node takes them.
type traffic struct {
	clients []*clientv3.Client
	at      atomic.Int64 // which of them took the last write
}

// newTraffic has a client for each node.
func newTraffic(nodes []*rig.Daemon) (*traffic, error) {
	w := &traffic{}
	for _, b := range nodes {
		c, err := client(b, grpc.WithConnectParams(grpc.ConnectParams{Backoff: backoff.Config{BaseDelay: 20 * time.Millisecond, Multiplier: 1.5, MaxDelay: 200 * time.Millisecond}, MinConnectTimeout: time.Second}))
		if err != nil {
			w.close()
			return nil, err
		}
		w.clients = append(w.clients, c)
	}
	return w, nil
}

func keyOf(n int) string { return fmt.Sprintf("grow/%08d", n) }

// put writes a key until one node has acknowledged it, or ctx ends.
func (w *traffic) put(ctx context.Context, n int) error {
	for key := keyOf(n); ; {
		at := w.at.Load()
		try, cancel := context.WithTimeout(ctx, writeTry)
		_, err := w.clients[int(at)%len(w.clients)].Put(try, key, key)
		cancel()
		if err == nil {
			return nil
		}
		w.at.CompareAndSwap(at, at+1)
		if err := pause(ctx, 5*time.Millisecond); err != nil {
			return err
		}
	}
}

func (w *traffic) close() {
	for _, c := range w.clients {
		c.Close()
	}
}

// lost counts the acknowledged keys that are not there.
func (w *traffic) lost(ctx context.Context, acked writer.Log) (n int, err error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for i := 0; ; i++ {
		try, cancel := context.WithTimeout(ctx, 5*time.Second)
		r, err := w.clients[i%len(w.clients)].Get(try, "grow/", clientv3.WithPrefix(), clientv3.WithKeysOnly())
		cancel()
		if err != nil {
			if ctx.Err() != nil {
				return 0, fmt.Errorf("read what was written: %w", err)
			}
			pause(ctx, 20*time.Millisecond)
			continue
		}
		there := map[string]bool{}
		for _, kv := range r.Kvs {
			there[string(kv.Key)] = true
		}
		for _, write := range acked {
			if !there[keyOf(write.N)] {
				n++
			}
		}
		return n, nil
	}
}
