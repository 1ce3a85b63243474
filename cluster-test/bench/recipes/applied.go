package recipes

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/quorate/quorate/cluster-test/bench/figure"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/setting"
)

// applied has agents on three nodes that take up to 200 ms to apply a change, and waits
// on one node until all have. The figure is the time from the last agent's success until the waiter
// learns of it.
func applied(ctx context.Context, b *Bench, t *trio) ([]figure.Row, error) {
	const agents = 200
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	var mu sync.Mutex
	ready, last := 0, time.Time{} // how many have applied the present version, and when the last one did
	errs := make(chan error, agents)
	err := together(16, agents, func(i int) error {
		n := t.nodes[i%len(t.nodes)]
		me, err := n.Register(ctx, recipes.Instance{Service: "agents", ID: fmt.Sprintf("a%03d", i), Addr: recipes.NoAddr})
		if err != nil {
			return err
		}
		wg.Go(func() {
			errs <- setting.New(n, "applied", limits{}).Apply(ctx, me, func(context.Context, setting.Version[limits]) error {
				time.Sleep(time.Duration(i) * time.Millisecond)
				mu.Lock()
				defer mu.Unlock()
				ready, last = ready+1, time.Now()
				return nil
			})
		})
		return nil
	})
	if err != nil {
		return nil, err
	}
	s, service := setting.New(t.nodes[0], "applied", limits{}), t.nodes[0].Service("agents")
	var total, beyond []time.Duration
	for begin := time.Now(); len(total) < 5 || time.Since(begin) < b.turn; {
		mu.Lock()
		ready = 0
		mu.Unlock()
		start := time.Now()
		v, err := s.Set(ctx, limits{N: len(total), Name: "eu"})
		if err != nil {
			return nil, err
		}
		wait, stop := context.WithTimeout(ctx, patience)
		err = s.Applied(wait, service, v)
		stop()
		end := time.Now()
		if err != nil {
			select {
			case e := <-errs:
				err = errors.Join(err, fmt.Errorf("an agent ended: %w", e))
			default:
			}
			return nil, err
		}
		mu.Lock()
		if ready != agents {
			err = fmt.Errorf("there was an answer when %d of %d agents were ready", ready, agents)
		}
		total, beyond = append(total, end.Sub(start)), append(beyond, end.Sub(last))
		mu.Unlock()
		if err != nil {
			return nil, err
		}
	}
	what := fmt.Sprintf("Set → Applied by %d agents", agents)
	return []figure.Row{
		figure.Print(what+", p50", figure.Milliseconds(figure.Quantile(total, 0.5)), "ms"),
		figure.Print(what+", beyond the slowest agent, p50", figure.Milliseconds(figure.Quantile(beyond, 0.5)), "ms"),
		figure.AtMost(what+", beyond the slowest agent", figure.Milliseconds(figure.Quantile(beyond, 1)), "ms", 300, "at most"),
	}, nil
}
