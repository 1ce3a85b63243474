// Package failover measures how long writes on the other nodes stall when the raft leader is killed, stopped or
// partitioned, alternating with another cluster.
package failover

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/quorate/quorate/cluster-test/app"
	"github.com/quorate/quorate/cluster-test/rig"
	"github.com/quorate/quorate/cluster-test/slowsync"
	"github.com/quorate/quorate/cluster-test/wire"
	"github.com/quorate/quorate/cluster-test/writer"
)

const (
	nodes    = 3
	patience = time.Minute
)

// Loss is how a cluster loses its leader, and in which surroundings.
type Loss struct {
	Times int
	How   How
	Delay time.Duration // of each packet, so half a round trip
	Sync  time.Duration // each fsync takes longer by this

	// Beside is the program whose nodes are the other cluster, which loses its leaders in
	// turns with ours. If empty, that is one of stock etcd, which allows neither Delay nor Cut.
	Beside string
	// Together makes both clusters lose their leaders at the same moment. That saves time if each
	// loss takes seconds.
	Together bool
}

// How the leader is lost.
type How int

const (
	Killed How = iota
	Stopped
	Cut
	Graceful // the other cluster is then one of ours, whose leader is killed
	BothGraceful
)

// Samples has two times for each loss. The first runs until a new write succeeds on both other
// nodes. The second runs until the last write that the loss delayed has ended.
type Samples struct {
	Writes, Calls []time.Duration

	Stops  []time.Duration // until the process of a leader that stops gracefully has ended
	Failed int             // writes on the other nodes, in all losses
}

// Measure lets a cluster of ours and the other one lose their leaders. An error that wraps
// [rig.ErrNoNetwork] says why this machine cannot have the surroundings.
func Measure(ctx context.Context, site *rig.Site, l Loss, say func(format string, args ...any)) (ours, other Samples, err error) {
	all := []*Samples{&ours, &other}
	var cs []*cluster
	defer func() {
		for _, c := range cs {
			err = errors.Join(err, c.close())
		}
	}()
	self, err := os.Executable()
	if err != nil {
		return ours, other, err
	}
	for _, k := range []kind{{program: self}, {program: cmp.Or(l.Beside, self), stock: l.Beside == "" && l.How != Graceful}} {
		c, err := form(ctx, site, l, k)
		cs = append(cs, c)
		if err != nil {
			return ours, other, err
		}
	}
	for i := range l.Times {
		var turn sync.WaitGroup
		errs := make([]error, len(cs))
		for j, c := range cs {
			how := l.How
			if j == 1 && how == Graceful {
				how = Killed
			}
			lose := func() error {
				if err := c.lose(ctx, how, all[j]); err != nil {
					return c.explain(err)
				}
				return nil
			}
			turn.Go(func() { errs[j] = lose() })
			if !l.Together {
				turn.Wait()
			}
		}
		turn.Wait()
		if err := errors.Join(errs...); err != nil {
			return ours, other, err
		}
		if i%10 == 9 || i == 0 {
			say("%d of %d: %v here, %v there", i+1, l.Times, ours.Writes[i].Round(time.Millisecond), other.Writes[len(other.Writes)-1].Round(time.Millisecond))
		}
	}
	return ours, other, nil
}

// A kind of cluster.
type kind struct {
	program string // whose members it has
	stock   bool   // of etcd itself
	guarded bool
}

// Holders kills programs under peer guard that hold a lock, with and without leading raft
// in turns, and returns the times until the next one held it.
func Holders(ctx context.Context, site *rig.Site, times int, say func(format string, args ...any)) (all []time.Duration, err error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	c, err := form(ctx, site, Loss{}, kind{program: self, guarded: true})
	defer func() { err = errors.Join(err, c.close()) }()
	if err != nil {
		return nil, err
	}
	for i := range times {
		took, err := c.loseHolder(ctx, i)
		if err != nil {
			return all, c.explain(err)
		}
		all = append(all, took)
		if i%10 == 9 || i == 0 {
			say("%d of %d: %v", i+1, times, took.Round(time.Millisecond))
		}
	}
	return all, nil
}

func (c *cluster) loseHolder(ctx context.Context, i int) (time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	l, err := c.leader(ctx)
	if err != nil {
		return 0, err
	}
	l += i % 2 // the raft leader, or who follows it
	old, next := c.members[l%nodes], c.members[(l+1)%nodes]
	for _, m := range []*process{old, next} {
		if err := m.ask(ctx, fmt.Sprint(hold, " lock", i), nil); err != nil {
			return 0, err
		}
		if m == old {
			if _, err := m.holds(ctx); err != nil {
				return 0, err
			}
		}
	}
	time.Sleep(1200 * time.Millisecond) // until the next one is in line, and the guard knows the others
	var victim int
	if err := old.ask(ctx, pid, &victim); err != nil {
		return 0, err
	}
	at := time.Now().UnixNano()
	if err := syscall.Kill(victim, syscall.SIGKILL); err != nil {
		return 0, err
	}
	since, err := next.holds(ctx)
	if err != nil {
		return 0, err
	}
	old.Wait(ctx) // its guard ends with the code of the signal
	return time.Duration(since - at), old.again(ctx)
}

type cluster struct {
	members  []*process
	machines *rig.Machines  // nil: all are on loopback
	disk     *slowsync.Disk // nil: the machine's
}

func form(ctx context.Context, site *rig.Site, l Loss, k kind) (c *cluster, err error) {
	c = &cluster{disk: slowsync.Taking(l.Sync)}
	dir, err := os.MkdirTemp(site.Dir, "f")
	if err != nil {
		return c, err
	}
	secret, err := rig.NewSecret(dir)
	if err != nil {
		return c, err
	}
	var stock rig.StockCluster
	if k.stock {
		stock, err = site.NewStock(ctx, dir, rig.StockOptions{Members: nodes, PeerTLS: true})
		if err != nil {
			return c, err
		}
	}
	if l.Delay > 0 || l.How == Cut {
		if c.machines, err = site.NewMachines(filepath.Base(dir), nodes); err != nil {
			return c, err
		}
	}
	addrs, err := site.Loopback(nodes)
	if err != nil {
		return c, err
	}
	var join []string
	for i, a := range addrs {
		m := &process{site: site, disk: c.disk, args: []string{k.program, Arg}}
		m.Name, m.Dir, m.Address, m.Port = fmt.Sprint("n", i), filepath.Join(dir, fmt.Sprint("n", i)), a.Addr().String(), int(a.Port())
		if k.guarded {
			m.args = append([]string{k.program, app.PeerArg, "guard", "--data-dir", m.Dir, "--"}, m.args...)
		}
		if c.machines != nil {
			m.Address, m.args = c.machines.Address(i).String(), append(c.machines.On(i), m.args...)
		}
		join = append(join, fmt.Sprint(m.Address, ":", m.Port))
		m.Serial = l.How >= Graceful // a leadership transfer is so short that spaced writes may miss it
		if err := errors.Join(os.Mkdir(m.Dir, 0o700), os.Mkdir(m.Dir+".run", 0o700)); err != nil {
			return c, err
		}
		if k.stock {
			m.stock = stock[i]
			m.stock.Disk = c.disk
			m.StockSocket = m.stock.Socket
		} else {
			m.Secret = secret
		}
		c.members = append(c.members, m)
	}
	for _, m := range c.members {
		m.Join = join
		if err := m.start(); err != nil {
			return c, err
		}
	}
	for _, m := range c.members {
		if err := m.Expect(ctx, "ready"); err != nil {
			return c, c.explain(err)
		}
	}
	c.delay(l.Delay)
	return c, nil
}

func (c *cluster) delay(d time.Duration) {
	for i := range nodes {
		c.around(i, wire.Link{Delay: d})
	}
}

func (c *cluster) around(i int, l wire.Link) {
	for j := range nodes {
		if c.machines != nil && j != i {
			c.machines.Set(i, j, l)
			c.machines.Set(j, i, l)
		}
	}
}

// leader waits until one member says that it leads.
func (c *cluster) leader(ctx context.Context) (int, error) {
	for ctx.Err() == nil {
		for i, m := range c.members {
			var yes bool
			if err := m.ask(ctx, leads, &yes); err != nil || yes {
				return i, err
			}
		}
		time.Sleep(10 * time.Millisecond)
	}
	return 0, fmt.Errorf("wait for a leader: %w", context.Cause(ctx))
}

// lose takes the leader away, and gives it back when the others write again. It adds its times to s.
func (c *cluster) lose(ctx context.Context, how How, s *Samples) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	time.Sleep(300 * time.Millisecond) // until who came back has caught up
	l, err := c.leader(ctx)
	if err != nil {
		return err
	}
	old := c.members[l]
	for i, m := range c.members {
		if i != l {
			if err := m.ask(ctx, begin, nil); err != nil {
				return err
			}
		}
	}
	time.Sleep(200 * time.Millisecond)
	at := time.Now()
	switch how {
	case Killed:
		old.server().Signal(syscall.SIGKILL)
	case Stopped:
		old.server().Signal(syscall.SIGSTOP)
	case Cut:
		c.around(l, wire.Link{Cut: true})
	case Graceful, BothGraceful:
		if err := old.stop(ctx); err != nil {
			return err
		}
		stopped := time.Now()
		s.Stops = append(s.Stops, stopped.Sub(at))
		for _, m := range slices.Delete(slices.Clone(c.members), l, l+1) {
			if _, err := m.first(ctx, stopped); err != nil { // so that a lost write has failed
				return err
			}
		}
	}
	var writes, calls time.Duration
	for i, m := range c.members {
		if i == l {
			continue
		}
		first, err := m.first(ctx, at)
		if err != nil {
			return err
		}
		writes = max(writes, first)
	}
	for i, m := range c.members {
		if i == l {
			continue
		}
		var done writer.Log
		if err := m.ask(ctx, quiet, &done); err != nil {
			return err
		}
		calls = max(calls, done.Slowest(at))
		s.Failed += len(done) - len(done.Acked())
	}
	s.Writes, s.Calls = append(s.Writes, writes), append(s.Calls, calls)
	switch how {
	case Killed:
		old.kill()
		return old.again(ctx)
	case Stopped:
		old.server().Signal(syscall.SIGCONT)
	case Cut:
		c.around(l, wire.Link{})
	case Graceful, BothGraceful:
		if old.stock != nil {
			return restartAmidWrites(ctx, old, c.members[(l+1)%nodes])
		}
		return old.again(ctx)
	}
	return old.hears(ctx)
}

// restartAmidWrites starts a stock member while another one writes. If it needs a raft snapshot and no entry follows,
// it may never become ready.
func restartAmidWrites(ctx context.Context, m, other *process) error {
	if err := other.ask(ctx, begin, nil); err != nil {
		return err
	}
	if err := m.again(ctx); err != nil {
		return err
	}
	return other.ask(ctx, quiet, nil)
}

// explain adds the members' last log lines.
func (c *cluster) explain(err error) error {
	for _, m := range c.members {
		err = m.Explain(err)
	}
	return err
}

func (c *cluster) close() (err error) {
	for _, m := range c.members {
		m.kill()
	}
	c.disk.Close()
	if c.machines != nil {
		err = errors.Join(err, c.machines.Close())
	}
	return err
}
