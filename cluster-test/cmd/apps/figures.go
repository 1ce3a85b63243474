package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/quorate/quorate/cluster-test/bench/figure"
)

func (p programs) figures(ctx context.Context, takeovers int) error {
	var rows []figure.Row
	for _, measure := range []func(context.Context) ([]figure.Row, error){p.rates, p.flood, p.idle,
		func(ctx context.Context) ([]figure.Row, error) { return p.takeovers(ctx, takeovers) }} {
		more, err := measure(ctx)
		if rows = append(rows, more...); err != nil {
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
	}{{"writes, one caller", 1, put, 1}, {"writes, 32 callers", 32, put, 0.75}, {"reads, one caller", 1, get, 1}, {"reads, 32 callers", 32, get, 1}} {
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

// flood has one application write large values as fast as it can, and counts the failures of another.
func (p programs) flood(ctx context.Context) ([]figure.Row, error) {
	say("a flood")
	nodes, err := p.startNodes(ctx, 1, func(s *store, i int) string {
		return fmt.Sprintf("flood port=%d,calm port=%d", s.port(i, 0), s.port(i, 1))
	})
	if err != nil {
		return nil, err
	}
	defer nodes.close()
	var sides []pb.KVClient
	for number := range 2 {
		conn, err := connect(ctx, nodes.address(0, number))
		if err != nil {
			return nil, err
		}
		defer conn.Close()
		sides = append(sides, pb.NewKVClient(conn))
	}
	var taken, refused atomic.Int64
	var all sync.WaitGroup
	end := time.Now().Add(20 * time.Second)
	going := func() bool { return time.Now().Before(end) && ctx.Err() == nil }
	for range 4 {
		all.Go(func() {
			for large := (&pb.PutRequest{Key: []byte("large"), Value: make([]byte, 1e6)}); going(); {
				if _, err := sides[0].Put(ctx, large); err == nil {
					taken.Add(1)
				} else if errors.Is(err, rpctypes.ErrGRPCNoSpace) {
					refused.Add(1)
				}
			}
		})
	}
	writes, failed := 0, 0
	for ; going(); writes++ {
		if put(ctx, sides[1], 0) != nil {
			failed++
		}
		time.Sleep(20 * time.Millisecond)
	}
	all.Wait()
	if refused.Load() == 0 {
		return nil, fmt.Errorf("the flood did not reach its quota: %d values went in", taken.Load())
	}
	return []figure.Row{
		figure.Print("a flood of 1 MB values for 20 s: values that went in", float64(taken.Load()), "values"),
		figure.AtMost("a flood: writes of another application that fail", float64(failed), "writes", 0, fmt.Sprintf("of %d", writes)),
	}, ctx.Err()
}

// idle compares a node with twenty applications that do nothing with a node without any.
func (p programs) idle(ctx context.Context) ([]figure.Row, error) {
	say("idle applications")
	var names []string
	for i := range 20 {
		names = append(names, fmt.Sprint("a", i, " quota=1MiB"))
	}
	var pids []int
	for _, apps := range []string{strings.Join(names, ","), ""} {
		nodes, err := p.startNodes(ctx, 1, func(*store, int) string { return apps })
		if err != nil {
			return nil, err
		}
		defer nodes.close()
		pids = append(pids, nodes.running[0].Process.Pid)
	}
	const span = 10 * time.Second
	var used [2]time.Duration
	var memory [2]float64
	for turn, pause := range []time.Duration{time.Second, span} {
		errs := []error{sleep(ctx, pause)}
		for i, pid := range pids {
			now, terr := figure.ProcessorTime(pid)
			resident, merr := figure.ResidentMiB(pid)
			used[i], memory[i], errs = now-time.Duration(turn)*used[i], resident, append(errs, terr, merr)
		}
		if err := errors.Join(errs...); err != nil {
			return nil, err
		}
	}
	return []figure.Row{
		figure.Print("a node with twenty idle applications, and with none: memory", memory[0], "MiB").Beside(memory[1]),
		figure.Print("the same: processor", 100*used[0].Seconds()/span.Seconds(), "%").Beside(100 * used[1].Seconds() / span.Seconds()),
	}, nil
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
