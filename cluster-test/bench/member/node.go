package member

import (
	"context"
	"time"

	"github.com/quorate/quorate/cluster-test/bench/figure"
	"github.com/quorate/quorate/node"
)

// starts takes the time from node.Start with an empty Config to the first
// acknowledged write, on the disk of the system's temporary directory.
func starts(ctx context.Context, _ string) ([]figure.Row, error) {
	const samples = 100
	var times []time.Duration
	for range samples {
		start := time.Now()
		n, err := node.Start(ctx, node.Config{})
		if err != nil {
			return nil, err
		}
		_, err = n.Etcd().Put(ctx, "/first", "v")
		times = append(times, time.Since(start))
		if closed := n.Close(); err == nil {
			err = closed
		}
		if err != nil {
			return nil, err
		}
	}
	return []figure.Row{figure.Print("node.Start with an empty Config to the first acknowledged write, p50",
		figure.Milliseconds(figure.Quantile(times, 0.5)), "ms")}, nil
}
