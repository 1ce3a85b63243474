package fleet

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"os"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/quorate/quorate/cluster-test/bench/figure"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

// A pair is the medians of one call, by a node without a member and by a stock client.
type pair struct {
	Name        string
	Ours, Stock time.Duration
	Ratio       float64 // the median of the turns' ratios
}

const turns, callsInTurn = 11, 40

// compare makes each call in turns by n and by a stock client. Locks are the same recipe on both.
func compare(ctx context.Context, n *node.Node, o order) (pairs []pair, err error) {
	stock, err := stockClient(o)
	if err != nil {
		return nil, err
	}
	defer stock.Close()
	onStock, err := recipes.New(stock)
	if err != nil {
		return nil, err
	}
	defer onStock.Close(ctx)
	etcd, locks := [2]*clientv3.Client{n.Etcd(), stock}, [2]*recipes.Mutex{n.Mutex("ours"), onStock.Mutex("stock")}
	for _, c := range []struct {
		name string
		call func(side int) error
	}{
		{"write", func(side int) error { _, err := etcd[side].Put(ctx, "/k", "v"); return err }},
		{"read", func(side int) error { _, err := etcd[side].Get(ctx, "/k"); return err }},
		{"lock and release", func(side int) error {
			held, err := locks[side].Lock(ctx)
			if err != nil {
				return err
			}
			return held.Release(ctx)
		}},
	} {
		var medians [2][]time.Duration
		var ratios []float64
		for turn := range turns {
			for _, side := range []int{turn % 2, 1 - turn%2} {
				var took []time.Duration
				for range callsInTurn {
					began := time.Now()
					if err := c.call(side); err != nil {
						return pairs, err
					}
					took = append(took, time.Since(began))
				}
				medians[side] = append(medians[side], figure.Quantile(took, 0.5))
			}
			ratios = append(ratios, float64(medians[0][turn])/float64(medians[1][turn]))
		}
		pairs = append(pairs, pair{c.name, figure.Quantile(medians[0], 0.5), figure.Quantile(medians[1], 0.5), figure.Median(ratios)})
	}
	return pairs, nil
}

func stockClient(o order) (*clientv3.Client, error) {
	ca, err := os.ReadFile(o.TLS.CAFile)
	if err != nil {
		return nil, err
	}
	pool := x509.NewCertPool()
	pool.AppendCertsFromPEM(ca)
	// etcd's client asks for the endpoint's host, whatever ServerName says.
	check := &tls.Config{InsecureSkipVerify: true, VerifyConnection: func(s tls.ConnectionState) error {
		_, err := s.PeerCertificates[0].Verify(x509.VerifyOptions{Roots: pool, DNSName: o.TLS.ServerName})
		return err
	}}
	return clientv3.New(clientv3.Config{Endpoints: o.Endpoints, TLS: check, Logger: zap.NewNop(), DialTimeout: 10 * time.Second})
}
