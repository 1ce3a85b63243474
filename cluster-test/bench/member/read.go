package member

import (
	"context"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/cluster-test/bench/figure"
	"github.com/quorate/quorate/cluster-test/rig"
	"github.com/quorate/quorate/node"
)

// reads compares a linearizable read in process with one from stock etcd over a warm TLS connection, in turns.
func reads(ctx context.Context, dir string) ([]figure.Row, error) {
	const samples, warm = 6000, 500
	site, _, err := rig.NewSite()
	if err != nil {
		return nil, err
	}
	defer site.End(false)
	stock, err := site.NewStock(ctx, dir, rig.StockOptions{Members: 1, ClientTLS: true})
	if err != nil {
		return nil, err
	}
	defer stock.Remove()
	if err := stock.Start(ctx); err != nil {
		return nil, err
	}
	remote, err := stock[0].DialTLS(ctx)
	if err != nil {
		return nil, err
	}
	defer remote.Close()
	n, err := node.Start(ctx, node.Config{})
	if err != nil {
		return nil, err
	}
	defer n.Close()

	clients := []*clientv3.Client{n.Etcd(), remote}
	for _, c := range clients {
		if _, err := c.Put(ctx, "/read", "v"); err != nil {
			return nil, err
		}
	}
	times := make([][]time.Duration, 2)
	for i := range samples + warm {
		for k, c := range clients {
			start := time.Now()
			if _, err := c.Get(ctx, "/read"); err != nil {
				return nil, err
			}
			if i >= warm {
				times[k] = append(times[k], time.Since(start))
			}
		}
	}
	return []figure.Row{figure.Faster("linearizable read in process, against gRPC over TLS",
		figure.Microseconds(figure.Quantile(times[0], 0.5)),
		figure.Microseconds(figure.Quantile(times[1], 0.5)), "µs", 2.5, "faster p50")}, nil
}
