package app

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/node"
)

// patience bounds steps that take a second on an idle machine without faults.
const patience = 2 * time.Minute

// TTL of the application's leases. After that time, the locks of a dead process are free.
const TTL = 3 * time.Second

// A Resource is what the locks protect: see package resource.
type Resource interface {
	Do(kind, name string, fence, value int64) (int64, error)
}

// An app is what a workload has of its process.
type app struct {
	Config
	node     *node.Node
	rec      *history.Recorder
	resource Resource
}

// some is how many clients or names there are, of n at full load.
func (c Config) some(n int) int {
	if c.Light {
		return (n + 4) / 5
	}
	return n
}

// rest is the longest pause between two actions that have the pause d at full load.
func (c Config) rest(d time.Duration) time.Duration {
	if c.Light {
		return max(d, c.Pace)
	}
	return d
}

// glance is the time between two looks at what costs no request.
func (c Config) glance() time.Duration {
	if c.Short { // a holder stops 62 ms before its lease can end
		return 30 * time.Millisecond
	}
	return min(max(20*time.Millisecond, c.rest(0)/50), 250*time.Millisecond)
}

// A Program is the workloads of one process.
type Program struct {
	rec     *history.Recorder
	names   []string
	used    []use
	stop    func()
	working sync.WaitGroup
}

// Start lets the recipes of c work on the node, until Rest.
func Start(c Config, n *node.Node, rec *history.Recorder, resource Resource) (*Program, error) {
	ctx, stop := context.WithCancel(context.Background())
	p := &Program{rec: rec, names: c.Recipes, stop: stop}
	for _, name := range c.Recipes {
		w, ok := Find(name)
		if !ok {
			p.Rest()
			return nil, fmt.Errorf("there is no recipe %q", name)
		}
		a := &app{c, n, rec.For(name), resource}
		a.Short = c.Short && (name == "lock" || name == "election")
		if slices.Contains(c.Focus, name) {
			a.Pace = c.FocusPace
		}
		u := w.start(a)
		p.used = append(p.used, u)
		p.working.Go(func() {
			if c.Light && name != Witness.Name { // else each start would be a burst of all
				sleep(ctx, rand.N(a.Pace/4))
			}
			u.work(ctx)
		})
	}
	return p, nil
}

// Rest begins no new work, and returns when what was begun is over.
func (p *Program) Rest() {
	p.stop()
	p.working.Wait()
}

// Settle does what must work when all processes rest and no fault is left, and records what does not.
func (p *Program) Settle() {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	var settling sync.WaitGroup
	defer settling.Wait()
	for i, u := range p.used {
		settling.Go(func() {
			if err := u.afterFaults(ctx); err != nil {
				p.rec.For(p.names[i]).Note(history.Op{Kind: judge.NotRecovered, Error: err.Error()})
			}
		})
	}
}
