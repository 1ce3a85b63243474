package formation

import (
	"context"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/quorate/quorate/cluster-test/bench/figure"
	"github.com/quorate/quorate/cluster-test/rig"
	"github.com/quorate/quorate/node"
)

// A Lifecycle measures how machines join a running cluster.
type Lifecycle struct {
	only string
	runs int
}

// Flags adds the flags of this benchmark.
func (l *Lifecycle) Flags(f *flag.FlagSet) {
	f.StringVar(&l.only, "only", "", "measure only the parts whose name matches this `regexp`: wiped, large")
	f.IntVar(&l.runs, "runs", 10, "`number` of trials of each part that has several")
}

// Run measures.
func (l *Lifecycle) Run(ctx context.Context, say func(format string, args ...any)) ([]figure.Row, error) {
	only, err := regexp.Compile(l.only)
	if err != nil {
		return nil, fmt.Errorf("--only: %w", err)
	}
	s, end, err := newSite(ctx, say)
	if err != nil {
		return nil, err
	}
	defer end()
	var rows []figure.Row
	for _, part := range []struct {
		name string
		run  func() ([]figure.Row, error)
	}{
		{"wiped", func() ([]figure.Row, error) { return s.comes(ctx, l.runs) }},
		{"large", func() ([]figure.Row, error) { return s.large(ctx) }},
	} {
		if !only.MatchString(part.name) {
			continue
		}
		began, before := time.Now(), figure.Load()
		got, err := part.run()
		if err != nil {
			return rows, fmt.Errorf("measure %s: %w", part.name, err)
		}
		say("%s: %.1f s, load %s before and %s after", part.name, time.Since(began).Seconds(), before, figure.Load())
		rows = append(rows, got...)
	}
	return rows, nil
}

// largeMiB is what a machine copies. Nobody is let in past seven eighths of the quota, which is
// 512 MiB.
const largeMiB = 300

// comes measures how long a machine takes to join a cluster that has hardly any data.
func (s *site) comes(ctx context.Context, runs int) ([]figure.Row, error) {
	const what = "wiped machine back as a voter, from its start"
	t, err := s.formed(ctx)
	if err != nil {
		return nil, err
	}
	defer t.end()
	var times []time.Duration
	err = s.each(ctx, what, runs, func(int) (string, error) {
		took, err := t.wipe(ctx)
		times = append(times, took)
		return ms(took), err
	})
	if err != nil {
		return nil, err
	}
	return []figure.Row{
		figure.Print(what+", p50", figure.Milliseconds(figure.Quantile(times, 0.5)), "ms"),
		figure.Print(what+", p95", figure.Milliseconds(figure.Quantile(times, 0.95)), "ms"),
	}, nil
}

// large is the same once, with much data.
func (s *site) large(ctx context.Context) ([]figure.Row, error) {
	t, err := s.formed(ctx)
	if err != nil {
		return nil, err
	}
	defer t.end()
	if err := t.fill(ctx, largeMiB); err != nil {
		return nil, err
	}
	took, err := t.replace(ctx)
	if err != nil {
		return nil, err
	}
	return []figure.Row{figure.Print(fmt.Sprintf("new machine to voter, %d MiB of data", largeMiB), figure.Milliseconds(took), "ms")}, nil
}

// wipe kills a follower, empties its disk, and takes the time from its start until it
// has its vote again.
func (t *trio) wipe(ctx context.Context) (time.Duration, error) {
	_, others, err := t.awaitLeader(ctx)
	if err != nil {
		return 0, err
	}
	b := others[0]
	b.Off()
	if err := os.RemoveAll(b.Data()); err != nil {
		return 0, err
	}
	return t.untilVoter(ctx, b)
}

// replace has a follower's machine lost for good, and takes the time until another one,
// at an address of its own, votes.
func (t *trio) replace(ctx context.Context) (time.Duration, error) {
	leader, others, err := t.awaitLeader(ctx)
	if err != nil {
		return 0, err
	}
	lost := others[0]
	lost.Off()
	if err := leader.Remote().Remove(ctx, lost.Name); err != nil {
		return 0, fmt.Errorf("remove %s: %w", lost.Name, err)
	}
	addrs, err := t.site.Loopback(1)
	if err != nil {
		return 0, err
	}
	name := fmt.Sprint("m", addrs[0].Port())
	b, err := t.site.NewDaemon(name, filepath.Join(t.dir, name))
	if err != nil {
		return 0, err
	}
	b.Config["name"], b.Config["base_port"] = name, fmt.Sprint(addrs[0].Port())
	for _, key := range []string{"cluster", "join", "secret_file"} {
		b.Config[key] = lost.Config[key]
	}
	for i := range t.nodes {
		if t.nodes[i] == lost {
			t.nodes[i] = b
		}
	}
	return t.untilVoter(ctx, b)
}

func (t *trio) untilVoter(ctx context.Context, b *rig.Daemon) (time.Duration, error) {
	began := time.Now()
	if err := t.start(b); err != nil {
		return 0, err
	}
	limit, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for {
		if s, err := b.Remote().Status(limit); err == nil && s.Phase == node.Running && s.Quorum {
			for _, m := range s.Members {
				if m.Self && m.Role == "voter" {
					return time.Since(began), nil
				}
			}
		}
		if err := pause(limit, 20*time.Millisecond); err != nil {
			return 0, b.Explain(fmt.Errorf("wait until %s votes: %w", b.Name, err))
		}
	}
}

// fill writes that much into the cluster.
func (t *trio) fill(ctx context.Context, mib int) error {
	leader, _, err := t.awaitLeader(ctx)
	if err != nil {
		return err
	}
	c, err := client(leader)
	if err != nil {
		return err
	}
	defer c.Close()
	value := strings.Repeat("x", 1<<20)
	for i := range mib {
		for tries := 1; ; tries++ { // a busy machine loses one now and then
			_, err := c.Put(ctx, fmt.Sprint("big/", i), value)
			if err == nil {
				break
			}
			if tries == 10 || ctx.Err() != nil {
				return fmt.Errorf("write %d MiB: %w", mib, err)
			}
		}
	}
	return nil
}
