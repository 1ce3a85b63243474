package recipes

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"time"

	"github.com/quorate/quorate/cluster-test/bench/figure"
)

// Peers measures queues and topics beside the fastest broker that a Go program can embed: NATS with
// JetStream. Both sides are three servers in this process, over mutual TLS, which sync every
// write; their files are in memory where the system has such a directory. The item is the same.
type Peers struct{ Bench }

// A brokerPart measures some rows beside NATS.
type brokerPart func(context.Context, *cluster, *brokers) ([]figure.Row, error)

// Flags adds the flags of this benchmark.
func (p *Peers) Flags(f *flag.FlagSet) { p.Bench.Flags(f) }

// Run measures all parts, or those that --only names.
func (p *Peers) Run(ctx context.Context, say func(format string, args ...any)) (rows []figure.Row, err error) {
	p.say, p.other = say, "NATS"
	if p.turn < time.Millisecond || p.turns < 1 {
		return nil, errors.New("--turn and --turns must be positive")
	}
	t, err := startCluster(ctx)
	if err != nil {
		return nil, fmt.Errorf("start three nodes: %w", err)
	}
	defer func() { err = errors.Join(err, t.close()) }()
	n, err := startBrokers(ctx, t.dir)
	if err != nil {
		return nil, fmt.Errorf("start three NATS servers: %w", err)
	}
	defer n.close()
	for _, part := range []struct {
		name string
		run  brokerPart
	}{
		{"enqueue", p.enqueue(64, atLeader, 0.9)},
		{"dequeue", p.dequeue},
		{"one write at the leader", p.enqueue(1, atLeader, 0.45)},
		{"one write at a follower", p.enqueue(1, atFollower, 0.45)},
		{"topic", p.topic},
		{"arrival", p.arrival},
	} {
		if p.only.Regexp != nil && !p.only.MatchString(part.name) {
			continue
		}
		some, err := part.run(ctx, t, n)
		if err != nil {
			return rows, fmt.Errorf("measure %s: %w", part.name, err)
		}
		rows = append(rows, some...)
	}
	if rows == nil {
		return nil, fmt.Errorf("--only %v names none of the parts: enqueue, dequeue, one write, topic, arrival", p.only.String())
	}
	return rows, nil
}

// A placement is a server's distance from the leader, in the order of the servers.
type placement int

const (
	atLeader placement = iota
	atFollower
)

func (p placement) String() string {
	if p == atLeader {
		return "at the leader"
	}
	return "at a follower"
}

// enqueue has producers on three nodes, each of which waits for one item to be in the queue
// before it brings the next. first is where the first producer runs, on both sides.
func (p *Peers) enqueue(producers int, first placement, limit float64) brokerPart {
	return func(ctx context.Context, t *cluster, b *brokers) ([]figure.Row, error) {
		what := fmt.Sprintf("enqueue, %d producers on 3 nodes", producers)
		if producers == 1 {
			what = "enqueue, one item after the other, " + first.String()
		}
		produce := func(ctx context.Context, d time.Duration, put func(i int) error) (w work, err error) {
			each := make([][]time.Duration, producers)
			err = w.cost.add(ctx, func() error {
				begin := time.Now()
				err := together(producers, producers, func(i int) error {
					for last := time.Now(); last.Sub(begin) < d; {
						if err := put(i); err != nil {
							return err
						}
						now := time.Now()
						each[i], last = append(each[i], now.Sub(last)), now
					}
					return nil
				})
				w.took = time.Since(begin)
				return err
			})
			for _, some := range each {
				w.n, w.each = w.n+len(some), append(w.each, some...)
			}
			return w, err
		}
		ours := func(ctx context.Context, d time.Duration) (work, error) {
			name := fmt.Sprint("peers-", fresh.Add(1))
			leader, err := t.leader()
			if err != nil {
				return work{}, err
			}
			w, err := produce(ctx, d, func(i int) error {
				_, err := t.queue(leader+int(first)+i, name).Enqueue(ctx, job)
				return err
			})
			return w, errors.Join(err, t.drop(ctx, "/quorate/v1/queue/"+name+"/"))
		}
		theirs := func(ctx context.Context, d time.Duration) (work, error) {
			name := fmt.Sprint("peers-", fresh.Add(1))
			if err := b.stream(ctx, name); err != nil {
				return work{}, err
			}
			leader, err := b.leader(ctx, name)
			if err != nil {
				return work{}, err
			}
			w, err := produce(ctx, d, func(i int) error {
				_, err := b.streams[(leader+int(first)+i)%len(b.streams)].Publish(ctx, name, []byte(job))
				return err
			})
			return w, errors.Join(err, b.drop(ctx, name))
		}
		pairs, err := p.compare(ctx, t, what, ours, theirs)
		if err != nil {
			return nil, err
		}
		return append([]figure.Row{rates(what, pairs, limit), latency(what, pairs, 0.5), latency(what, pairs, 0.99)}, costs(what, pairs)...), nil
	}
}

// dequeue has 16 consumers on three nodes, who take the items of a full queue, and
// counts the time until the last one is settled.
func (p *Peers) dequeue(ctx context.Context, t *cluster, b *brokers) ([]figure.Row, error) {
	what, items := "take and confirmed ack, 16 consumers on 3 nodes", 20_000
	ours := func(ctx context.Context, d time.Duration) (w work, err error) {
		q, err := t.backlog(ctx)
		if err != nil {
			return w, err
		}
		defer func() { err = errors.Join(err, q.end(ctx)) }()
		return again(ctx, d, items, func() error { return q.fill(ctx, items) }, func() (time.Duration, error) { return q.drain(ctx, items, true) })
	}
	theirs := func(ctx context.Context, d time.Duration) (w work, err error) {
		var names []string
		defer func() {
			for _, name := range names {
				err = errors.Join(err, b.drop(ctx, name))
			}
		}()
		return again(ctx, d, items, func() error {
			names = append(names, fmt.Sprint("peers-", fresh.Add(1)))
			return errors.Join(b.stream(ctx, names[len(names)-1]), b.fill(ctx, names[len(names)-1], items))
		}, func() (time.Duration, error) { return b.drain(ctx, names[len(names)-1], items) })
	}
	pairs, err := p.compare(ctx, t, what, ours, theirs)
	if err != nil {
		return nil, err
	}
	return append([]figure.Row{rates(what, pairs, 0.9)}, costs(what, pairs)...), nil
}

// again fills and drains a queue until the draining took d, which alone counts.
func again(ctx context.Context, d time.Duration, items int, fill func() error, drain func() (time.Duration, error)) (w work, err error) {
	for w.took < d {
		if err := fill(); err != nil {
			return w, err
		}
		err := w.cost.add(ctx, func() error {
			took, err := drain()
			w.n, w.took = w.n+items, w.took+took
			return err
		})
		if err != nil {
			return w, err
		}
	}
	return w, nil
}
