// Package fleet measures nodes without a member: their calls beside a stock etcd client, how long
// their writes stop when a member dies, and what many of them cost the members. Three voters and
// a copy are processes of their own, on loopback, with the timing that every cluster has.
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
	only, profiles  string
	kills           int
	gossip          bool
	guests, clients int
	quiet           time.Duration
}

// Flags adds them to f.
func (b *Bench) Flags(f *flag.FlagSet) {
	f.StringVar(&b.only, "only", "", "only these `parts`, with commas: calls, deaths, cost, crowd")
	f.StringVar(&b.profiles, "profile", "", "write profiles of the parts cost and crowd into this `directory`")
	f.IntVar(&b.kills, "kills", 9, "how often the leader is killed, and the member that serves")
	f.IntVar(&b.guests, "guests", 100, "nodes whose cost at the members is measured")
	f.BoolVar(&b.gossip, "gossip", true, "these nodes take part in gossip; else they are clients")
	f.IntVar(&b.clients, "clients", 1000, "clients that are served when a member dies")
	f.DurationVar(&b.quiet, "quiet", 30*time.Second, "for how long processor time is counted")
}

type part struct {
	name string
	run  func(context.Context, *cluster) ([]figure.Row, error)
}

// Run measures all figures, in about five minutes. Each part has a new cluster.
func (b *Bench) Run(ctx context.Context, say func(format string, args ...any)) (rows []figure.Row, err error) {
	parts := []part{{"calls", calls}, {"deaths", b.deaths}, {"cost", b.cost}, {"crowd", b.crowd}}
	if b.only != "" {
		var chosen []part
		for name := range strings.SplitSeq(b.only, ",") {
			i := slices.IndexFunc(parts, func(p part) bool { return p.name == strings.TrimSpace(name) })
			if i < 0 {
				return nil, fmt.Errorf("there is no part %q: take calls, deaths, cost or crowd", name)
			}
			chosen = append(chosen, parts[i])
		}
		parts = chosen
	}
	if b.kills < 1 || b.guests < 1 || b.clients < 1 || b.quiet <= 0 {
		return nil, fmt.Errorf("--kills, --guests, --clients and --quiet must be above zero")
	}
	for _, p := range parts {
		began, before := time.Now(), figure.Load()
		got, err := p.measure(ctx, say, b.profiles)
		if rows = append(rows, got...); err != nil {
			return rows, fmt.Errorf("measure %s: %w", p.name, err)
		}
		say("%s: %.1f s, load %s before and %s after", p.name, time.Since(began).Seconds(), before, figure.Load())
	}
	return rows, nil
}

func (p part) measure(ctx context.Context, say func(format string, args ...any), profiles string) ([]figure.Row, error) {
	site, _, err := rig.NewSite()
	if err != nil {
		return nil, err
	}
	defer site.End(false)
	c, err := form(ctx, site, say, p.name == "calls")
	if err != nil {
		return nil, err
	}
	c.profiles = profiles
	return p.run(ctx, c)
}

// calls compares a client's calls with those of a stock etcd client that knows all voters, by TLS.
func calls(ctx context.Context, c *cluster) (rows []figure.Row, err error) {
	client, err := c.clients(ctx, "client", 1)
	if err != nil {
		return nil, err
	}
	r, err := client.ask(ctx, order{Do: "compare", Endpoints: c.endpoints, TLS: c.tls})
	for _, p := range r.Pairs {
		rows = append(rows, figure.Within("without a member: "+p.Name+", p50", figure.Milliseconds(p.Ours), figure.Milliseconds(p.Stock), p.Ratio, "ms", 1.25, "a stock client with TLS"))
	}
	return rows, err
}

// deaths kills the leader, and then the member that serves a client. Each writer has one write under
// way all the time, and repeats it after an error. The client also reads before each write.
func (b *Bench) deaths(ctx context.Context, c *cluster) ([]figure.Row, error) {
	client, err := c.clients(ctx, "client", 1)
	if err != nil {
		return nil, err
	}
	var onMembers, byLeader, byServing []time.Duration
	for range b.kills {
		leader, err := c.settled(ctx)
		if err != nil {
			return nil, err
		}
		writers := []*process{client}
		for _, m := range c.members {
			if m != leader {
				writers = append(writers, m)
			}
		}
		stops, err := c.kill(ctx, leader, writers)
		if err != nil {
			return nil, err
		}
		c.say("the leader was killed: writes stopped for %v on the client, for %v on the members", stops[0], stops[1:])
		byLeader, onMembers = append(byLeader, stops[0]), append(onMembers, stops[1:]...)
	}
	for i := 0; len(byServing) < b.kills; i++ {
		leader, err := c.settled(ctx)
		if err != nil {
			return nil, err
		}
		serving, err := c.serving(ctx, client)
		if err != nil {
			return nil, err
		}
		if serving == leader { // that was measured above; another client has another first choice
			client.Off()
			if client, err = c.clients(ctx, fmt.Sprint("client", i), 1); err != nil {
				return nil, err
			}
			continue
		}
		stops, err := c.kill(ctx, serving, []*process{client})
		if err != nil {
			return nil, err
		}
		c.say("the serving member was killed: reads and writes stopped for %v", stops[0])
		byServing = append(byServing, stops[0])
	}
	at := func(d []time.Duration, q float64) float64 { return figure.Milliseconds(figure.Quantile(d, q)) }
	return []figure.Row{
		figure.AtMost("without a member: writes stop when the serving member dies, p50", at(byServing, 0.5), "ms", 50, ""),
		figure.AtMost("the same, worst", at(byServing, 1), "ms", 300, ""),
		figure.AtMost("without a member: writes stop when the leader dies, p50", at(byLeader, 0.5), "ms", 50, ""),
		figure.AtMost("on a member: a write that is lost with the leader is done, p50", at(onMembers, 0.5), "ms", 25, "with its repetition"),
	}, nil
}

// cost is the processor time that guests add to that of idle members. The guests are in one
// process.
func (b *Bench) cost(ctx context.Context, c *cluster) ([]figure.Row, error) {
	alone, err := c.busy(ctx, "alone", b.quiet)
	if err != nil {
		return nil, err
	}
	start := c.guests
	if !b.gossip {
		start = c.clients
	}
	guests, err := start(ctx, "guest", b.guests)
	if err != nil {
		return nil, err
	}
	idle, err := c.busy(ctx, "idle", b.quiet)
	if err != nil {
		return nil, err
	}
	if _, err := guests.ask(ctx, order{Do: "register"}); err != nil {
		return nil, err
	}
	registered, err := c.busy(ctx, "registered", b.quiet)
	if err != nil {
		return nil, err
	}
	share, unit := float64(b.guests)/100, "% of a core"
	return []figure.Row{
		figure.Print("four members without guests: processor time", alone, unit),
		figure.AtMost(fmt.Sprint(b.guests, " idle guests add"), idle-alone, unit, share, ""),
		figure.AtMost(fmt.Sprint(b.guests, " registered guests add"), registered-alone, unit, 2*share, ""),
	}, nil
}

// crowd has many clients in one process, each with a watch. A follower dies, and then the leader.
func (b *Bench) crowd(ctx context.Context, c *cluster) (rows []figure.Row, err error) {
	began := time.Now()
	clients, err := c.clients(ctx, "client", b.clients)
	if err != nil {
		return nil, err
	}
	if _, err := clients.ask(ctx, order{Do: "watch"}); err != nil {
		return nil, err
	}
	name := fmt.Sprint(b.clients, " clients: ")
	rows = append(rows, figure.Print(name+"all are served, each with a watch", time.Since(began).Seconds(), "s"))
	all := func(do string, since time.Time) (float64, error) {
		r, err := clients.ask(ctx, order{Do: do, At: since})
		return r.Took.Seconds(), err
	}
	for _, step := range [][2]string{{"read", "all read at once"}, {"change", "all know that a key has changed"}} {
		took, err := all(step[0], time.Now())
		if err != nil {
			return rows, err
		}
		rows = append(rows, figure.Print(name+step[1], took, "s"))
	}
	for _, who := range []string{"a follower", "the leader"} {
		victim, err := c.settled(ctx)
		if err != nil {
			return rows, err
		}
		if who == "a follower" {
			victim = c.members[slices.IndexFunc(c.members, func(m *process) bool { return m != victim })]
		}
		var at time.Time
		var took float64
		alive := append(slices.DeleteFunc(slices.Clone(c.members), func(m *process) bool { return m == victim }), clients)
		err = c.profiled(ctx, "without-"+victim.name, alive, func() (err error) {
			at = time.Now()
			victim.Off()
			took, err = all("read", at)
			return err
		})
		if err != nil {
			return rows, err
		}
		rows = append(rows, figure.AtMost(name+who+" of four members dies, and all read again", took, "s", 3, ""))
		if _, err := all("change", at); err != nil { // no watch was lost
			return rows, err
		}
		if err := c.launch(ctx, victim); err != nil {
			return rows, err
		}
	}
	return rows, nil
}

// Crowds measures the parts cost and crowd, as the bench does without flags.
func Crowds(ctx context.Context, say func(format string, args ...any)) ([]figure.Row, error) {
	var b Bench
	b.Flags(flag.NewFlagSet("", flag.ContinueOnError))
	b.only = "cost,crowd"
	return b.Run(ctx, say)
}
