// Package registry measures the service registry with 1,000 instances, beside etcd's naming/endpoints on a stock etcd.
// It also counts the requests that its clients lose through faults.
package registry

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc/resolver"

	"github.com/quorate/quorate/cluster-test/bench/figure"
	"github.com/quorate/quorate/cluster-test/rig"
)

const (
	instances = 1000
	callers   = 32
	turns     = 5
	resolves  = 40 // in a turn
	changes   = 100
)

// A system is a registry on three members. This process calls a follower.
type system struct {
	pids     []int // of the other processes
	register func(ctx context.Context, service, id, addr string) (deregister func() error, err error)
	// resolver returns a builder that has cached nothing yet.
	resolver func() (b resolver.Builder, release func(), err error)
}

// A sample has the figures of one turn, in milliseconds for each operation. CPU is that of all processes.
type sample struct {
	registerCPU, resolveCPU, resolveTime, changeCPU, changeDelay float64
}

// Run measures both systems in turns. Each starts anew for its turn, so that the idle one costs nothing.
func Run(ctx context.Context, say func(format string, args ...any)) (rows []figure.Row, err error) {
	site, _, err := rig.NewSite()
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, site.End(false)) }()
	var samples [2][]sample
	for turn := range turns {
		say("turn %d of %d", turn+1, turns)
		for _, side := range []int{turn % 2, 1 - turn%2} {
			with := []func(context.Context, *rig.Site, func(system) error) error{withQuorate, withStock}[side]
			err := with(ctx, site, func(s system) error {
				one, err := s.measure(ctx)
				samples[side] = append(samples[side], one)
				return err
			})
			if err != nil {
				return nil, err
			}
		}
	}
	row := func(name string, target float64, of func(sample) float64) figure.Row {
		var ours, theirs, ratios []float64
		for i := range turns {
			ours, theirs = append(ours, of(samples[0][i])), append(theirs, of(samples[1][i]))
			ratios = append(ratios, ours[i]/theirs[i])
		}
		return figure.Within(name, figure.Median(ours), figure.Median(theirs), figure.Median(ratios), "ms", target, "naming/endpoints")
	}
	return []figure.Row{
		row("register: CPU", 0.75, func(s sample) float64 { return s.registerCPU }),
		row("first resolve: CPU", 1.1, func(s sample) float64 { return s.resolveCPU }),
		row("first resolve: time, p50", 1.1, func(s sample) float64 { return s.resolveTime }),
		row("change: CPU", 0.9, func(s sample) float64 { return s.changeCPU }),
		row("change: delay, p50", 0.9, func(s sample) float64 { return s.changeDelay }),
	}, nil
}

func (s system) measure(ctx context.Context) (out sample, err error) {
	if err := s.fill(ctx, "warm"); err != nil {
		return out, err
	}
	if out.registerCPU, err = s.cpuOf(instances, func() error { return s.fill(ctx, "web") }); err != nil {
		return out, err
	}
	var took []time.Duration
	out.resolveCPU, err = s.cpuOf(resolves, func() error {
		for range resolves {
			began := time.Now()
			_, stop, err := s.resolve(ctx)
			if err != nil {
				return err
			}
			took = append(took, time.Since(began))
			stop()
		}
		return nil
	})
	if err != nil {
		return out, err
	}
	out.resolveTime = figure.Milliseconds(figure.Quantile(took, 0.5))
	conn, stop, err := s.resolve(ctx)
	if err != nil {
		return out, err
	}
	defer stop()
	out.changeCPU, err = s.cpuOf(changes, func() (err error) {
		took, err = s.change(ctx, conn)
		return err
	})
	if err == nil {
		out.changeDelay = figure.Milliseconds(figure.Quantile(took, 0.5))
	}
	return out, err
}

// fill registers all instances of a service, each with an ID of its own.
func (s system) fill(ctx context.Context, service string) error {
	firsts := make([]int, callers)
	for i := range firsts {
		firsts[i] = i
	}
	return rig.All(firsts, func(first int) error {
		for i := first; i < instances; i += callers {
			if _, err := s.register(ctx, service, fmt.Sprint("i", i), fmt.Sprintf("10.1.%d.%d:80", i/256, i%256)); err != nil {
				return err
			}
		}
		return nil
	})
}

// change adds and removes an instance in turns, and returns how long each took to reach conn.
func (s system) change(ctx context.Context, conn connection) (took []time.Duration, err error) {
	var deregister func() error
	for i := range changes {
		began := time.Now()
		if i%2 == 0 {
			deregister, err = s.register(ctx, "web", "extra", "10.2.0.1:80")
		} else {
			err = deregister()
		}
		if err == nil {
			err = conn.await(ctx, instances+1-i%2)
		}
		if err != nil {
			return nil, err
		}
		took = append(took, time.Since(began))
	}
	return took, nil
}

// cpuOf returns the CPU time of f in milliseconds, divided by n. It includes the work that f leaves in the background.
func (s system) cpuOf(n int, f func() error) (float64, error) {
	used := func() (sum time.Duration, err error) {
		for _, pid := range s.pids {
			d, e := figure.ProcessorTime(pid)
			sum, err = sum+d, errors.Join(err, e)
		}
		return sum + figure.OwnProcessorTime(), err
	}
	before, errBefore := used()
	err := f()
	time.Sleep(250 * time.Millisecond)
	after, errAfter := used()
	return figure.Milliseconds(after-before) / float64(n), errors.Join(err, errBefore, errAfter)
}

// A connection stands for gRPC's. It passes on the number of endpoints in each update.
type connection struct {
	resolver.ClientConn
	sizes chan int
}

func (c connection) UpdateState(s resolver.State) error {
	c.sizes <- len(s.Endpoints)
	return nil
}

func (connection) ReportError(error) {}

func (c connection) await(ctx context.Context, size int) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for {
		select {
		case n := <-c.sizes:
			if n == size {
				return nil
			}
		case <-ctx.Done():
			return fmt.Errorf("wait for %d endpoints: %w", size, ctx.Err())
		}
	}
}

// resolve returns once a new resolver has reported all instances.
func (s system) resolve(ctx context.Context) (conn connection, stop func(), err error) {
	builder, release, err := s.resolver()
	if err != nil {
		return conn, nil, err
	}
	conn = connection{sizes: make(chan int, 4*changes)}
	var target resolver.Target
	target.URL.Path = "/web"
	r, err := builder.Build(target, conn, resolver.BuildOptions{})
	if err != nil {
		release()
		return conn, nil, err
	}
	stop = func() {
		r.Close()
		release()
	}
	if err = conn.await(ctx, instances); err != nil {
		stop()
	}
	return conn, stop, err
}
