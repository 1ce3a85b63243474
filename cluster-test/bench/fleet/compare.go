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
)

const turns, callsInTurn = 11, 40

// compare writes in turns by n and by etcd's client.
func compare(ctx context.Context, n *node.Node, o order) (figure.Row, error) {
	stock, err := stockClient(o)
	if err != nil {
		return figure.Row{}, err
	}
	defer stock.Close()
	clients := [2]*clientv3.Client{n.Etcd(), stock}
	var medians [2][]float64
	var ratios []float64
	for turn := range turns {
		for _, side := range []int{turn % 2, 1 - turn%2} {
			var took []time.Duration
			for range callsInTurn {
				began := time.Now()
				if _, err := clients[side].Put(ctx, "/k", "v"); err != nil {
					return figure.Row{}, err
				}
				took = append(took, time.Since(began))
			}
			medians[side] = append(medians[side], figure.Milliseconds(figure.Quantile(took, 0.5)))
		}
		ratios = append(ratios, medians[0][turn]/medians[1][turn])
	}
	const name = "without a member: write, p50"
	return figure.Within(name, figure.Median(medians[0]), figure.Median(medians[1]), figure.Median(ratios), "ms", 1.25, "etcd's client with TLS"), nil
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
