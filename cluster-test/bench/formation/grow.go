package formation

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/quorate/quorate/cluster-test/bench/figure"
	"github.com/quorate/quorate/cluster-test/rig"
	"github.com/quorate/quorate/cluster-test/writer"
	"github.com/quorate/quorate/node"
)

// grown takes a cluster from one voter to three, five, three and one again, as a person does
// it by the guide, while 500 writes a second go on.
func grown(ctx context.Context, s *site) ([]figure.Row, error) {
	t, err := s.newSingle(ctx, 5)
	if err != nil {
		return nil, err
	}
	defer t.end()
	w, err := newTraffic(t.nodes)
	if err != nil {
		return nil, err
	}
	defer w.close()
	began := time.Now()
	writes := writer.Start(writer.Config{Every: writeEvery, Most: writesMost, Put: w.put})
	err = t.upAndDown(ctx, s)
	took, acked := time.Since(began), writes.Stop(0).Acked()
	if err != nil {
		return nil, err
	}
	lost, err := w.lost(ctx, acked)
	if err != nil {
		return nil, err
	}
	longest, until := acked.Stall(began)
	s.say("1, 3, 5, 3, 1 voters in %.0f s: %d writes, the longest stall was %s, %.1f s after the beginning", took.Seconds(), len(acked), ms(longest), until.Seconds())
	return []figure.Row{
		figure.AtMost("1 → 3 → 5 → 3 → 1 voters under 500 writes/s: lost writes", float64(lost), "of "+fmt.Sprint(len(acked)), 0, ""),
		figure.AtMost("1 → 3 → 5 → 3 → 1 voters, longest stall of writes", figure.Milliseconds(longest), "ms", 1500, ""),
		figure.Print("the same, writes that were acknowledged", float64(len(acked))/took.Seconds(), "a second"), // far below 500 on a busy machine
	}, nil
}

// newSingle is a node that was alone and has data, and now has the configuration of a
// cluster of n; the others have not been started.
func (s *site) newSingle(ctx context.Context, n int) (*trio, error) {
	addrs, err := s.Loopback(n)
	if err != nil {
		return nil, err
	}
	t, err := s.newTrio(addrs...)
	if err != nil {
		return nil, err
	}
	first := t.nodes[0]
	cluster := first.Config
	first.Config = map[string]string{"data_dir": first.Data(), "socket": first.Socket()}
	steps := []func() error{
		func() error { return t.start(first) },
		func() error { return first.Ready(ctx) },
		func() error { return first.End(ctx) },
		func() error {
			first.Config = cluster
			t.set(3)
			return t.start(first)
		},
		func() error { return first.Ready(ctx) },
	}
	for _, step := range steps {
		if err := step(); err != nil {
			t.end()
			return nil, fmt.Errorf("begin with a single node: %w", err)
		}
	}
	return t, nil
}

// set puts the number of voters into all configurations.
func (t *trio) set(voters int) {
	for _, b := range t.nodes {
		b.Config["voters"], b.Config["start_alone"] = fmt.Sprint(voters), "true"
	}
}

func (t *trio) upAndDown(ctx context.Context, s *site) error {
	// One by one. Nodes without a vote are not waited for, since some have no member.
	restart := func(voters int) error {
		t.set(voters)
		for _, b := range t.nodes {
			if !b.Started() {
				continue
			}
			role := role(ctx, b)
			if err := b.End(ctx); err != nil {
				return err
			}
			if err := t.start(b); err != nil {
				return err
			}
			if role == "voter" {
				if err := t.whole(ctx); err != nil {
					return err
				}
			}
		}
		return nil
	}
	for _, step := range []struct {
		voters int
		do     func() error
	}{
		{3, func() error { return t.start(t.nodes[1:3]...) }},
		{5, func() error { return errors.Join(t.start(t.nodes[3:]...), restart(5)) }},
		{3, func() error { return restart(3) }},
		{1, func() error { return restart(1) }},
	} {
		began := time.Now()
		if err := step.do(); err != nil {
			return fmt.Errorf("to %d voters: %w", step.voters, err)
		}
		if err := t.voters(ctx, step.voters); err != nil {
			return err
		}
		s.say("%d voters after %.1f s", step.voters, time.Since(began).Seconds())
	}
	return nil
}

// role is what the node is in its cluster, as it says itself; "" if it does not answer.
func role(ctx context.Context, b *rig.Daemon) string {
	s, _ := b.Remote().Status(ctx)
	for _, m := range s.Members {
		if m.Self {
			return m.Role
		}
	}
	return ""
}

// members are the members as the node that leads sees them; nil if none says that it leads.
func (t *trio) members(ctx context.Context) []node.MemberStatus {
	for _, b := range t.nodes {
		if !b.Started() {
			continue
		}
		if s, err := b.Remote().Status(ctx); err == nil && s.Quorum && s.Leader == s.ID {
			return s.Members
		}
	}
	return nil
}

// whole waits until any one voter could be switched off, or the cluster has one only.
func (t *trio) whole(ctx context.Context) error {
	return t.until(ctx, "all voters are back", func(all []node.MemberStatus) bool {
		voters, safe := 0, 0
		for _, m := range all {
			if m.Role == "voter" {
				voters++
				if m.SafeToStop {
					safe++
				}
			}
		}
		return voters > 0 && (safe == voters || voters < 3)
	})
}

func (t *trio) voters(ctx context.Context, want int) error {
	return t.until(ctx, fmt.Sprint(want, " vote"), func(all []node.MemberStatus) bool {
		n := 0
		for _, m := range all {
			if m.Role == "voter" {
				n++
			}
		}
		return n == want
	})
}

func (t *trio) until(ctx context.Context, what string, ok func([]node.MemberStatus) bool) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for {
		all := t.members(ctx)
		if ok(all) {
			return nil
		}
		if err := pause(ctx, 20*time.Millisecond); err != nil {
			var text []string
			for _, m := range all {
				text = append(text, m.Name+" "+m.Role+" "+m.State)
			}
			return fmt.Errorf("wait until %s: %w; the members are %s", what, err, strings.Join(text, ", "))
		}
	}
}

// moved gives all three machines other addresses, and takes the time from the start of the
// first process until a write succeeds.
func moved(ctx context.Context, s *site, runs int) ([]figure.Row, error) {
	t, err := s.formed(ctx)
	if err != nil {
		return nil, err
	}
	defer t.end()
	var times []time.Duration
	err = s.each(ctx, "new addresses", runs, func(int) (string, error) {
		if _, _, err := t.awaitLeader(ctx); err != nil {
			return "", err
		}
		t.kill()
		if err := t.readdress(); err != nil {
			return "", err
		}
		began := time.Now()
		if err := t.start(t.nodes...); err != nil {
			return "", err
		}
		if err := t.writes(ctx); err != nil {
			return "", err
		}
		times = append(times, time.Since(began))
		return ms(times[len(times)-1]), nil
	})
	if err != nil {
		return nil, err
	}
	return []figure.Row{
		figure.AtMost("three boxes on new addresses, from their start until writes go on", figure.Milliseconds(figure.Quantile(times, 0.5)), "ms", 5000, "p50"),
		figure.Print("three boxes on new addresses, p95", figure.Milliseconds(figure.Quantile(times, 0.95)), "ms"),
	}, nil
}

func (t *trio) readdress() (err error) {
	if t.addrs, err = t.site.Loopback(len(t.nodes)); err != nil {
		return err
	}
	for i, b := range t.nodes {
		b.Config["base_port"], b.Config["join"] = fmt.Sprint(t.addrs[i].Port()), rig.List(t.addrs)
	}
	return nil
}

// writes waits until a write through any of the nodes succeeds.
func (t *trio) writes(ctx context.Context) error {
	w, err := newTraffic(t.nodes)
	if err != nil {
		return err
	}
	defer w.close()
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	return w.put(ctx, 0)
}
