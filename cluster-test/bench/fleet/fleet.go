// Package fleet measures proxy nodes: their writes beside those of etcd's client,
// and what many of them cost the members. Three voters and
// a learner are processes of their own, on loopback, with the timing that every cluster has.
package fleet

import (
	"context"
	"flag"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/cluster-test/bench/figure"
	"github.com/quorate/quorate/cluster-test/rig"
)

// Bench has the flags of the bench.
type Bench struct {
	only   string
	guests int
	quiet  time.Duration
}

// Flags adds them to f.
func (b *Bench) Flags(f *flag.FlagSet) {
	f.StringVar(&b.only, "only", "", "only these `parts`, with commas: calls, cost, failover")
	f.IntVar(&b.guests, "guests", 100, "nodes whose cost at the members is measured")
	f.DurationVar(&b.quiet, "quiet", 30*time.Second, "for how long processor time is counted")
}

type part struct {
	name string
	run  func(context.Context, *cluster) ([]figure.Row, error)
}

// Run measures all figures, in about five minutes. Each part has a new cluster.
func (b *Bench) Run(ctx context.Context, say func(format string, args ...any)) (rows []figure.Row, err error) {
	parts := []part{{"calls", calls}, {"cost", b.cost}, {"failover", b.failover}}
	if b.only != "" {
		var chosen []part
		for name := range strings.SplitSeq(b.only, ",") {
			i := slices.IndexFunc(parts, func(p part) bool { return p.name == strings.TrimSpace(name) })
			if i < 0 {
				return nil, fmt.Errorf("there is no part %q: take calls, cost or failover", name)
			}
			chosen = append(chosen, parts[i])
		}
		parts = chosen
	}
	if b.guests < 1 || b.quiet <= 0 {
		return nil, fmt.Errorf("--guests and --quiet must be above zero")
	}
	for _, p := range parts {
		began, before := time.Now(), figure.Load()
		got, err := p.measure(ctx, say)
		rows = append(rows, got...)
		if err != nil {
			return rows, fmt.Errorf("measure %s: %w", p.name, err)
		}
		say("%s: %.1f s, load %s before and %s after", p.name, time.Since(began).Seconds(), before, figure.Load())
	}
	return rows, nil
}

func (p part) measure(ctx context.Context, say func(format string, args ...any)) ([]figure.Row, error) {
	site, _, err := rig.NewSite()
	if err != nil {
		return nil, err
	}
	defer site.End(false)
	c, err := form(ctx, site, say, p.name == "calls")
	if err != nil {
		return nil, err
	}
	return p.run(ctx, c)
}

// calls compares a client's writes with those of etcd's client, by TLS. Both send them to the raft leader.
func calls(ctx context.Context, c *cluster) (rows []figure.Row, err error) {
	client, err := c.clients(ctx, "client", 1)
	if err != nil {
		return nil, err
	}
	leader, err := c.settled(ctx)
	if err != nil {
		return nil, err
	}
	r, err := client.ask(ctx, order{Do: "compare", Endpoints: leader.first.Endpoints, TLS: c.tls})
	if err != nil {
		return nil, err
	}
	return []figure.Row{r.Row}, nil
}

// cost is the processor time that guests add to that of idle members. The guests are in one
// process.
func (b *Bench) cost(ctx context.Context, c *cluster) ([]figure.Row, error) {
	alone, err := c.busy(ctx, b.quiet)
	if err != nil {
		return nil, err
	}
	_, err = c.guests(ctx, "guest", b.guests)
	if err != nil {
		return nil, err
	}
	idle, err := c.busy(ctx, b.quiet)
	if err != nil {
		return nil, err
	}
	name := fmt.Sprint(b.guests, " idle guests add")
	return []figure.Row{figure.NoSlower(name, idle-alone, alone, "% of a core", 1, "of the four members alone")}, nil
}
