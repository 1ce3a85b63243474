package boots

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/cluster-test/rig"
	"github.com/quorate/quorate/cluster-test/wire"
	"github.com/quorate/quorate/node"
)

const (
	patience = 2 * time.Minute        // for what should take seconds, on a busy machine
	glance   = 150 * time.Millisecond // between two looks at all nodes
)

// A boot is one run: machines that are switched on for the first time. After an
// error its steps do nothing.
type boot struct {
	ctx      context.Context
	err      error
	rand     *rand.Rand
	variant  int // which of a kind's possibilities
	site     *rig.Site
	peer     string
	dir      string
	secret   string
	net      *rig.Machines
	machines []*machine

	began   time.Time
	notes   strings.Builder
	seen    Seen
	written map[string]bool // by join list
	formed  []time.Duration
	bit     bool
}

// A Result is what came of one run.
type Result struct {
	Seed   uint64
	Kind   string
	Formed []time.Duration // each time from when nothing was in the way until all was as it must be
	Bit    bool            // what the kind does to machines had an effect
	Took   time.Duration
	Broken []judge.Violation
	Dir    string // the machines' logs and state
}

// errOpen is wrapped by errors that are the product's fault.
var errOpen = errors.New("a first boot comes to the end that it must")

// Run does what follows from the seed, in dir, with that peer binary. An error
// says that it could not be done.
func Run(ctx context.Context, site *rig.Site, seed uint64, peer, dir string) (Result, error) {
	k, variant := Pick(seed)
	b := &boot{ctx: ctx, rand: rand.New(rand.NewPCG(seed, 2)), variant: variant, site: site, peer: peer, dir: dir, secret: node.NewSecret(), began: time.Now(), written: map[string]bool{}}
	b.note("%s, variant %d, seed %d", k.Name, variant, seed)
	b.do(func() (err error) { return os.Mkdir(dir, 0o700) })
	b.do(func() (err error) {
		b.net, err = site.NewMachines(fmt.Sprint(seed), seed, k.machines)
		return err
	})
	b.do(func() error { k.run(b); return b.err })
	b.do(b.check)
	if b.err == nil && len(b.formed) == 0 {
		b.err = fmt.Errorf("nobody looked at the end of a run of kind %s", k.Name)
	}
	err := b.err
	for _, m := range b.machines {
		m.off()
		err = errors.Join(err, m.remember())
	}
	if b.net != nil {
		err = errors.Join(err, b.net.Close())
	}
	r := Result{Seed: seed, Kind: k.Name, Formed: b.formed, Bit: b.bit, Took: time.Since(b.began), Dir: dir}
	r.Broken, _ = Judge(b.seen)
	if errors.Is(err, errOpen) && ctx.Err() == nil {
		r.Broken, err = append(r.Broken, judge.Violation{Rule: errOpen.Error(), Text: err.Error()}), nil
	}
	for _, v := range r.Broken {
		b.note("BROKEN: %v", v)
	}
	return r, errors.Join(err, os.WriteFile(filepath.Join(dir, "run.log"), []byte(b.notes.String()), 0o600))
}

// do does a step unless one before has failed.
func (b *boot) do(step func() error) {
	if b.err == nil {
		b.err = context.Cause(b.ctx)
	}
	if b.err == nil {
		b.err = step()
	}
}

// note logs what the run does, for people.
func (b *boot) note(format string, args ...any) {
	fmt.Fprintf(&b.notes, "%s %7.3f s  %s\n", time.Now().Format("15:04:05.000"), time.Since(b.began).Seconds(), fmt.Sprintf(format, args...))
}

// add adds machines that are off, whose join list has the first machines.
func (b *boot) add(n, voters, join int) []*machine {
	b.seen.Voters, b.seen.Least = voters, voters
	for range n {
		i := len(b.machines)
		name := fmt.Sprint("n", i+1)
		d, err := b.site.NewDaemon(name, filepath.Join(b.dir, name))
		b.do(func() error { return err })
		m := &machine{Daemon: d, b: b, i: i, port: port(i), want: Want{Serves: true}}
		m.Machine = b.net.On(i)
		maps.Copy(m.Config, map[string]string{
			"name": name, "cluster": "acme", "base_port": fmt.Sprint(m.port), "voters": fmt.Sprint(voters), "secret_file": m.write("secret", b.secret+"\n"),
		})
		m.list = m.join(0, join)
		b.machines = append(b.machines, m)
	}
	return b.machines[len(b.machines)-n:]
}

// port is the gossip port of a machine. Each has its own, so that one node's ports
// can be cut and no other's.
func port(i int) int { return 4780 + 10*i }

// fleet adds the machines that form one cluster, all of them on its join list.
func (b *boot) fleet(n int) []*machine { return b.add(n, n, n) }

// join sets the join list to machines from one to before another.
func (m *machine) join(from, to int) string {
	var addrs []string
	for i := from; i < to; i++ {
		addrs = append(addrs, fmt.Sprintf("%s:%d", m.b.net.Address(i), port(i)))
	}
	m.Config["join"] = rig.List(addrs)
	return m.Config["join"]
}

// sleep waits for a random time, up to most.
func (b *boot) sleep(most time.Duration) {
	b.do(func() error {
		select {
		case <-time.After(time.Duration(b.rand.Int64N(int64(most)))):
		case <-b.ctx.Done():
		}
		return nil
	})
}

// start switches machines on in any order, with up to pause between two.
func (b *boot) start(pause time.Duration, all ...*machine) {
	for _, i := range b.rand.Perm(len(all)) {
		all[i].on()
		b.sleep(pause)
	}
}

// cut swallows what goes from one machine to another where way says so.
func (b *boot) cut(way func(from, to int) bool) {
	var links [][2]int
	b.links(func(from, to int) {
		if way(from, to) {
			links = append(links, [2]int{from, to})
			b.net.Set(from, to, wire.Link{Cut: true})
		}
	})
	b.note("cut %v, from and to", links)
}

// heal makes all links good ones.
func (b *boot) heal() {
	b.links(func(from, to int) {
		b.bit = b.bit || b.net.Count(from, to).Cut > 0
		b.net.Set(from, to, wire.Link{})
	})
	b.note("heal")
}

func (b *boot) links(f func(from, to int)) {
	for i := range b.machines {
		for j := range b.machines {
			if i != j {
				f(i, j)
			}
		}
	}
}

// form waits for the expected state. No faults happen from now on.
func (b *boot) form() {
	b.do(func() error {
		b.note("nothing is in the way any more")
		for whole := time.Now(); ; {
			b.look()
			broken, open := Judge(b.seen)
			switch took := time.Since(whole); {
			case len(open) == 0 || len(broken) > 0:
				b.note("all is as it must be")
				b.formed = append(b.formed, took)
				return nil
			case took > patience:
				return fmt.Errorf("%w: after %v: %s", errOpen, patience, strings.Join(open, "; "))
			}
			select {
			case <-time.After(glance):
			case <-b.ctx.Done():
				return context.Cause(b.ctx)
			}
		}
	})
}

// look looks at all machines that are on.
func (b *boot) look() {
	b.seen.Nodes = nil
	for _, m := range b.machines {
		if m.Started() {
			b.seen.Nodes = append(b.seen.Nodes, m.look(b.ctx))
		}
	}
}

const written = "boots" // the key that each cluster gets

// write writes a key to each cluster, which must survive.
func (b *boot) write() {
	for _, n := range b.seen.Nodes {
		if n.serves() && n.votes() && !b.written[n.List] {
			b.use(n, func(ctx context.Context, kv clientv3.KV) error {
				_, err := kv.Put(ctx, written, n.List)
				return err
			})
			b.written[n.List] = true
		}
	}
}

// check reads through every node that serves what was written before.
func (b *boot) check() error {
	b.write()
	for i := range b.seen.Nodes {
		if n := &b.seen.Nodes[i]; n.serves() && n.votes() {
			b.use(*n, func(ctx context.Context, kv clientv3.KV) error {
				got, err := kv.Get(ctx, written)
				if err == nil && (len(got.Kvs) != 1 || string(got.Kvs[0].Value) != n.List) {
					n.Lost = append(n.Lost, written)
				}
				return err
			})
		}
	}
	return b.err
}

// use tries an operation through a node until it succeeds.
func (b *boot) use(n Node, op func(context.Context, clientv3.KV) error) {
	b.do(func() error {
		ctx, cancel := context.WithTimeout(b.ctx, patience)
		defer cancel()
		for {
			c, err := node.Dial(ctx, filepath.Join(b.dir, n.Name, "peer.sock"))
			if err == nil {
				err = errors.Join(op(ctx, c.Etcd()), c.Close(ctx))
			}
			if err == nil {
				return nil
			}
			select {
			case <-time.After(glance):
			case <-ctx.Done():
				return fmt.Errorf("%w: use the cluster through %s: %w", errOpen, n.Name, err)
			}
		}
	})
}
