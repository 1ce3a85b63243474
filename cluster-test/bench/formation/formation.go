// Package formation measures three nodes: how they become one cluster, how
// they come back, and what they cost. The nodes are processes of
// the built peer program, started with configuration files, on loopback, with
// the timing that every cluster has.
package formation

import (
	"context"
	"flag"
	"fmt"
	"regexp"
	"time"

	"github.com/quorate/quorate/cluster-test/bench/figure"
	"github.com/quorate/quorate/cluster-test/rig"
)

// A Bench is this benchmark with its flags.
type Bench struct{ only regexp.Regexp }

// Flags adds its flags.
func (b *Bench) Flags(f *flag.FlagSet) {
	f.TextVar(&b.only, "only", regexp.MustCompile(""), "measure only the parts that match this `regexp`: cold, power, idle")
}

// Run measures all figures of three nodes, in a few minutes.
func (b *Bench) Run(ctx context.Context, say func(format string, args ...any)) ([]figure.Row, error) {
	s, end, err := newSite(ctx, say)
	if err != nil {
		return nil, err
	}
	defer end()
	var rows []figure.Row
	for _, part := range []struct {
		name string
		run  func(context.Context, *site) ([]figure.Row, error)
	}{
		{"cold starts", colds},
		{"power cuts", powerCuts},
		{"an idle node", idle},
	} {
		if !b.only.MatchString(part.name) {
			continue
		}
		start, before := time.Now(), figure.Load()
		got, err := part.run(ctx, s)
		if err != nil {
			return nil, fmt.Errorf("measure %s: %w", part.name, err)
		}
		say("%s: %.1f s, load %s before and %s after", part.name, time.Since(start).Seconds(), before, figure.Load())
		rows = append(rows, got...)
	}
	return rows, nil
}

func newSite(ctx context.Context, say func(format string, args ...any)) (s *site, end func(), err error) {
	r, _, err := rig.NewSite()
	if err != nil {
		return nil, nil, err
	}
	peer, err := r.Build(ctx, "peer", "github.com/quorate/quorate/cmd/peer")
	if err != nil {
		r.End(false)
		return nil, nil, err
	}
	return &site{Site: r, peer: peer, say: say}, func() { r.End(false) }, nil
}

// newStock prepares a stock etcd cluster with mutual TLS, as nodes have.
func (s *site) newStock(ctx context.Context, members int) (rig.StockCluster, error) {
	return s.NewStock(ctx, s.Dir, rig.StockOptions{Members: members, PeerTLS: true})
}

// each runs a trial n times and prints its progress.
func (s *site) each(ctx context.Context, what string, n int, trial func(i int) (string, error)) error {
	for i := range n {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		text, err := trial(i)
		if err != nil {
			return fmt.Errorf("%s %d of %d: %w", what, i+1, n, err)
		}
		s.say("%s %d of %d: %s", what, i+1, n, text)
	}
	return nil
}

func ms(d time.Duration) string { return fmt.Sprintf("%.0f ms", figure.Milliseconds(d)) }

func pause(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
