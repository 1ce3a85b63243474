package formation

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/quorate/quorate/cluster-test/bench/figure"
)

// colds takes the time from the start of the last of three processes, on empty
// directories, until all are ready, in turns with stock etcd members that are
// told of each other by a static list: the same processor, disk, ticks and
// mTLS. The others start up to half a second earlier, the same in both. Our nodes do more: they
// find and check each other, and wait for all three. With a static list, the first two have often
// elected a leader already.
func colds(ctx context.Context, s *site) ([]figure.Row, error) {
	const runs = 20
	gaps := rand.New(rand.NewPCG(3, 20))
	var ours, stock []time.Duration
	err := s.each(ctx, "cold start", runs, func(int) (string, error) {
		gap := [2]time.Duration{time.Duration(gaps.Int64N(250)) * time.Millisecond, time.Duration(gaps.Int64N(250)) * time.Millisecond}
		o, err := s.cold(ctx, gap)
		if err != nil {
			return "", err
		}
		b, err := s.coldStock(ctx, gap)
		if err != nil {
			return "", fmt.Errorf("stock etcd: %w", err)
		}
		ours, stock = append(ours, o), append(stock, b)
		return fmt.Sprintf("%s, stock etcd %s", ms(o), ms(b)), nil
	})
	if err != nil {
		return nil, err
	}
	return []figure.Row{figure.NoSlower("three processes, cold, from exec of the last one to all ready",
		figure.Milliseconds(figure.Quantile(ours, 0.5)), figure.Milliseconds(figure.Quantile(stock, 0.5)), "ms", 6, "p50")}, nil
}

// staggered starts three with pauses between them and returns when the last was
// started.
func staggered(ctx context.Context, gaps [2]time.Duration, start func(i int) error) (last time.Time, err error) {
	for i := range 3 {
		if i > 0 {
			if err := pause(ctx, gaps[i-1]); err != nil {
				return last, err
			}
		}
		last = time.Now()
		if err := start(i); err != nil {
			return last, err
		}
	}
	return last, nil
}

func (s *site) cold(ctx context.Context, gaps [2]time.Duration) (time.Duration, error) {
	t, err := s.newTrio()
	if err != nil {
		return 0, err
	}
	defer t.end()
	last, err := staggered(ctx, gaps, func(i int) error { return t.start(t.nodes[i]) })
	if err != nil {
		return 0, err
	}
	if err := t.ready(ctx); err != nil {
		return 0, err
	}
	return time.Since(last), nil
}

func (s *site) coldStock(ctx context.Context, gaps [2]time.Duration) (time.Duration, error) {
	stock, err := s.newStock(ctx, 3)
	if err != nil {
		return 0, err
	}
	defer stock.Remove()
	last, err := staggered(ctx, gaps, func(i int) error { return stock[i].Start() })
	if err != nil {
		return 0, err
	}
	err = stock.Ready(ctx)
	return time.Since(last), err
}

// powerCuts kills all three at once and takes the time from the start of the
// first process to all ready. All three read their logs and hold an election.
func powerCuts(ctx context.Context, s *site) ([]figure.Row, error) {
	const runs = 10
	t, err := s.formed(ctx)
	if err != nil {
		return nil, err
	}
	defer t.end()
	var times []time.Duration
	err = s.each(ctx, "power cut", runs, func(int) (string, error) {
		if _, _, err := t.awaitLeader(ctx); err != nil {
			return "", err
		}
		t.kill()
		begin := time.Now()
		if err := t.start(t.nodes...); err != nil {
			return "", err
		}
		if err := t.ready(ctx); err != nil {
			return "", err
		}
		times = append(times, time.Since(begin))
		return ms(times[len(times)-1]), nil
	})
	if err != nil {
		return nil, err
	}
	return []figure.Row{
		figure.Print("kill -9 of all three, restart to all ready, p50", figure.Milliseconds(figure.Quantile(times, 0.5)), "ms"),
		figure.Print("kill -9 of all three, restart to all ready, p95", figure.Milliseconds(figure.Quantile(times, 0.95)), "ms"),
	}, nil
}
