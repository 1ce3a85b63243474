package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/quorate/quorate/cluster-test/bench/figure"
)

func (p programs) figures(ctx context.Context, takeovers int) error {
	var rows []figure.Row
	for _, measure := range []func(context.Context) ([]figure.Row, error){p.rates,
		func(ctx context.Context) ([]figure.Row, error) { return p.takeovers(ctx, takeovers) }} {
		more, err := measure(ctx)
		rows = append(rows, more...)
		if err != nil {
			return errors.Join(err, figure.Table(os.Stdout, rows))
		}
	}
	say("the load of the machine is %s", figure.Load())
	return figure.Table(os.Stdout, rows)
}

// connect returns a connection on which a write has succeeded.
func connect(ctx context.Context, address string) (*grpc.ClientConn, error) {
	conn, err := grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithNoProxy())
	if err != nil {
		return nil, err
	}
	if err = await(ctx, address+" takes a write", func() bool { return put(ctx, pb.NewKVClient(conn), 0) == nil }); err != nil {
		conn.Close()
	}
	return conn, err
}

func put(ctx context.Context, kv pb.KVClient, caller int) error {
	_, err := kv.Put(ctx, &pb.PutRequest{Key: fmt.Append(nil, "k", caller), Value: make([]byte, 200)})
	return err
}

func get(ctx context.Context, kv pb.KVClient, _ int) error {
	_, err := kv.Range(ctx, &pb.RangeRequest{Key: []byte("k0")})
	return err
}

// rates compares an application's port with a stock etcd, by turns: one member each, and both wait for the disk.
func (p programs) rates(ctx context.Context) (rows []figure.Row, err error) {
	say("writes and reads")
	nodes, err := p.startNodes(ctx, 1, func(s *store, i int) string { return fmt.Sprintf("a port=%d quota=256MiB", s.port(i, 0)) })
	if err != nil {
		return nil, err
	}
	defer nodes.close()
	stock, err := p.startStock(1)
	if err != nil {
		return nil, err
	}
	defer stock.close()
	var sides []pb.KVClient
	for _, s := range []*store{nodes, stock} {
		conn, err := connect(ctx, s.address(0, 0))
		if err != nil {
			return nil, err
		}
		defer conn.Close()
		sides = append(sides, pb.NewKVClient(conn))
	}
	for _, m := range []struct {
		name    string
		callers int
		call    func(context.Context, pb.KVClient, int) error
		target  float64
	}{{"writes, one caller", 1, put, 0.75}, {"writes, 32 callers", 32, put, 0.75}, {"reads, one caller", 1, get, 0.75}, {"reads, 32 callers", 32, get, 0.75}} {
		var ours, theirs, ratios []float64
		for range 5 {
			a, aerr := rate(ctx, sides[0], m.callers, m.call)
			b, berr := rate(ctx, sides[1], m.callers, m.call)
			if err := errors.Join(aerr, berr); err != nil {
				return rows, fmt.Errorf("%s: %w", m.name, err)
			}
			ours, theirs, ratios = append(ours, a), append(theirs, b), append(ratios, a/b)
		}
		rows = append(rows, figure.Ahead("an application's port: "+m.name, figure.Median(ours), figure.Median(theirs), figure.Median(ratios), "/s", m.target, "a stock etcd"))
	}
	return rows, nil
}

// rate returns the calls a second.
func rate(ctx context.Context, kv pb.KVClient, callers int, call func(context.Context, pb.KVClient, int) error) (float64, error) {
	var done atomic.Int64
	var all sync.WaitGroup
	errs, began := make([]error, callers), time.Now()
	for i := range callers {
		all.Go(func() {
			for errs[i] == nil && time.Since(began) < 700*time.Millisecond {
				errs[i] = call(ctx, kv, i)
				done.Add(1)
			}
		})
	}
	all.Wait()
	return float64(done.Load()) / time.Since(began).Seconds(), errors.Join(errs...)
}

// takeovers cuts the power of the primary's machine on two sites at once: one on nodes, one on a stock etcd.
func (p programs) takeovers(ctx context.Context, rounds int) ([]figure.Row, error) {
	if rounds <= 0 {
		return nil, nil
	}
	if err := install(ctx); err != nil {
		return nil, err
	}
	say("Patroni: %d power cuts, of about 40 s each", rounds)
	nodes, err := p.loopbackNodes(ctx)
	if err != nil {
		return nil, err
	}
	defer nodes.close()
	stock, err := p.startStock(3)
	if err != nil {
		return nil, err
	}
	defer stock.close()
	var means [2]float64
	var errs [2]error
	var both sync.WaitGroup
	measure := func(i int, name string, keys *store, etcd3 func(int) string) {
		cut := powerCut
		cut.name = name
		var gaps []time.Duration
		gaps, errs[i] = p.suffer(ctx, keys, etcd3, slices.Repeat([]fault{cut}, rounds)...)
		for _, gap := range gaps {
			means[i] += gap.Seconds() / float64(rounds)
		}
	}
	both.Go(func() { measure(0, "on nodes", nodes, nodes.beside) })
	both.Go(func() { measure(1, "on a stock etcd", stock, stock.allHosts) })
	both.Wait()
	if err := errors.Join(errs[:]...); err != nil {
		return nil, err
	}
	return []figure.Row{figure.NoSlower(fmt.Sprintf("Patroni's take-over after a power cut, mean of %d", rounds), means[0], means[1], "s", 1, "a stock etcd")}, nil
}
