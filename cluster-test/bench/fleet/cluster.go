package fleet

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/quorate/quorate/cluster-test/rig"
	"github.com/quorate/quorate/internal/pki"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/node"
)

// patience bounds whatever is waited for: far more than any target, so that a miss is measured.
const patience = 3 * time.Minute

// A cluster is three voters and a copy.
type cluster struct {
	site    *rig.Site
	say     func(format string, args ...any)
	secret  string
	join    []string
	members []*process

	tls pki.Files // of the voters' ports for etcd's client, if they have any
}

// A process is a child with one node or many.
type process struct {
	rig.Program
	name  string
	first order // what starts its nodes
}

// ask has the process carry out one order.
func (p *process) ask(ctx context.Context, o order) (r result, err error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	if err := p.Send(o); err != nil {
		return r, p.Explain(err)
	}
	line, err := p.Next(ctx)
	if err == nil {
		err = json.Unmarshal([]byte(line), &r)
	}
	if err == nil && r.Error != "" {
		err = errors.New(r.Error)
	}
	if err != nil {
		return r, fmt.Errorf("%s, %s: %w", p.name, o.Do, err)
	}
	return r, nil
}

// form starts the members. With ports, each voter also serves stock clients by TLS.
func form(ctx context.Context, site *rig.Site, say func(format string, args ...any), ports bool) (*cluster, error) {
	addrs, err := site.Loopback(2*rig.Voters + 1)
	if err != nil {
		return nil, err
	}
	c := &cluster{site: site, say: say, secret: node.NewSecret(), join: rig.Join(addrs[:rig.Voters])}
	if ports {
		keys, err := pki.Derive(pki.NewSecret(), "bench")
		if err != nil {
			return nil, err
		}
		if c.tls, err = keys.WriteFiles(filepath.Join(site.Dir, "client-tls"), 0, time.Now()); err != nil {
			return nil, err
		}
	}
	for i := range rig.Voters + 1 {
		m := c.newProcess(fmt.Sprint("n", i+1), addrs[i:i+1], 0)
		if ports && i < rig.Voters {
			at := "https://" + addrs[rig.Voters+1+i].String()
			m.first.Endpoints = []string{at}
			m.first.TLS = c.tls
		}
		c.members = append(c.members, m)
	}
	for _, started := range []int{rig.Voters, rig.Voters + 1} { // the fourth comes last, or it might get a vote
		err := rig.All(c.members[:started], func(m *process) error {
			if m.Started() {
				return nil
			}
			return c.launch(ctx, m)
		})
		if err == nil {
			_, err = c.leader(ctx, c.members[:started])
		}
		if err != nil {
			return nil, err
		}
	}
	return c, nil
}

// newProcess has a node for each address, and that many clients.
func (c *cluster) newProcess(name string, addrs []netip.AddrPort, clients int) *process {
	o := order{Do: "start", Name: name, Dir: filepath.Join(c.site.Dir, name), Secret: c.secret, Join: c.join, Ports: make([]int, clients)}
	for _, at := range addrs {
		o.Ports = append(o.Ports, int(at.Port()))
	}
	return &process{name: name, first: o}
}

// launch starts a process, and waits until its nodes have read through a majority.
func (c *cluster) launch(ctx context.Context, p *process) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	if p.Program, err = c.site.Start(filepath.Join(c.site.Dir, p.name+".log"), self, ChildArg); err != nil {
		return err
	}
	_, err = p.ask(ctx, p.first)
	return err
}

// clients starts a process with that many nodes that have Config.Client set.
func (c *cluster) clients(ctx context.Context, name string, many int) (*process, error) {
	p := c.newProcess(name, nil, many)
	return p, c.launch(ctx, p)
}

// guests starts a process with that many whole nodes, for which the cluster has no place.
func (c *cluster) guests(ctx context.Context, name string, many int) (*process, error) {
	addrs, err := c.site.Loopback(many)
	if err != nil {
		return nil, err
	}
	p := c.newProcess(name, addrs, 0)
	return p, c.launch(ctx, p)
}

// until repeats look until it succeeds.
func until(ctx context.Context, what string, look func() (bool, error)) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for {
		if ok, err := look(); ok || err != nil {
			return err
		}
		if !wait.Sleep(ctx, 100*time.Millisecond) {
			return fmt.Errorf("wait until %s: %w", what, context.Cause(ctx))
		}
	}
}

// settled returns the leader, once all four members are in order.
func (c *cluster) settled(ctx context.Context) (*process, error) { return c.leader(ctx, c.members) }

// leader waits until these have a member, name the same leader and have no problem.
func (c *cluster) leader(ctx context.Context, members []*process) (leader *process, err error) {
	err = until(ctx, "all members are in order", func() (bool, error) {
		var named []string
		leader = nil
		for _, m := range members {
			r, err := m.ask(ctx, order{Do: "status"})
			if s := r.Status; err != nil || !s.Health().Well || s.ServedBy != "" || s.Etcd.MemberID == "" {
				return false, err
			}
			named = append(named, r.Status.Leader)
			if r.Status.Leader == r.Status.ID {
				leader = m
			}
		}
		return leader != nil && len(slices.Compact(named)) == 1, nil
	})
	return leader, err
}

// busy is the processor time of all members during d, in percent of a core. It begins when what came
// before has calmed down.
func (c *cluster) busy(ctx context.Context, d time.Duration) (percent float64, err error) {
	wait.Sleep(ctx, d/3)
	var used [2]time.Duration
	var at [2]time.Time
	for i, pause := range []time.Duration{0, d} {
		if !wait.Sleep(ctx, pause) {
			return 0, context.Cause(ctx)
		}
		at[i] = time.Now()
		for _, m := range c.members {
			r, err := m.ask(ctx, order{Do: "used"})
			if err != nil {
				return 0, err
			}
			used[i] += r.Took
		}
	}
	return 100 * float64(used[1]-used[0]) / float64(at[1].Sub(at[0])), nil
}
