//go:build linux && amd64

package boots

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"os"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/cluster-test/sim/kernel"
	"github.com/quorate/quorate/cluster-test/sim/plan"
	"github.com/quorate/quorate/node"
)

const (
	patience = 2 * time.Minute        // nodes give up on a silent founder after one
	glance   = 500 * time.Millisecond // between two looks at all nodes
)

// A boot is one run: machines that are switched on for the first time. After an
// error its steps do nothing.
type boot struct {
	*kernel.World
	err      error
	rand     *rand.Rand
	variant  int // which of a kind's possibilities
	dir      string
	secret   string
	machines []*machine
	heals    []func()

	seen    Seen
	written map[string]bool // by join list
	formed  time.Duration   // from when nothing was in the way until all was as it must be
}

// errOpen is wrapped by errors that are the product's fault.
var errOpen = errors.New("a first boot comes to the end that it must")

// Play does what follows from the plan's seed, with the machines' files below dir. The plan's option may
// name the kind.
func Play(w *kernel.World, p plan.Plan, dir string, _ bool) plan.Result {
	b := &boot{World: w, rand: rand.New(rand.NewPCG(p.Seed, 4)), dir: dir, secret: node.NewSecret(), written: map[string]bool{}}
	var deck []Kind
	for _, k := range Kinds {
		if len(p.With) == 0 || slices.Contains(p.With, k.Name) {
			deck = append(deck, slices.Repeat([]Kind{k}, k.share)...)
		}
	}
	if len(deck) == 0 {
		fmt.Fprintf(os.Stderr, "there is no kind %q of first boots: see sim/boots/kinds.go\n", p.With)
		os.Exit(2)
	}
	k := deck[b.rand.IntN(len(deck))]
	b.variant = b.rand.IntN(1e6)
	b.note("%s: %s", k.Name, k.Description)
	k.run(b)
	b.do(b.check)
	for _, m := range b.machines {
		m.off()
		b.err = errors.Join(b.err, m.remember())
	}
	r := plan.Result{Faults: map[string]int{"first boot: " + k.Name: 1}, Recovery: b.formed, Log: w.Logged()}
	broken, _ := Judge(b.seen)
	for _, v := range broken {
		r.Violations = append(r.Violations, plan.Violation{At: w.Now(), Recipe: p.Shape, Rule: v.Rule, Text: v.Text})
	}
	if k.Name != "cloned" && strings.Contains(r.Log, judge.RefusalMessage) {
		r.Violations = append(r.Violations, plan.Violation{At: w.Now(), Recipe: p.Shape, Rule: judge.RuleNoRefusal, Text: "see the log"})
	}
	if b.err != nil {
		r.Violations = append(r.Violations, plan.Violation{At: w.Now(), Recipe: p.Shape, Rule: errOpen.Error(), Text: b.err.Error()})
	}
	return r
}

// do does a step unless one before has failed.
func (b *boot) do(step func() error) {
	if b.err == nil {
		b.err = step()
	}
}

// note logs what the run does, for people.
func (b *boot) note(format string, args ...any) {
	fmt.Fprintf(b.Log("#"), format, args...)
}

// add adds machines that are off, whose join list has the first machines.
func (b *boot) add(n, voters, join int) []*machine {
	b.seen.Voters, b.seen.Least = voters, voters
	for range n {
		i := len(b.machines)
		name := fmt.Sprint("n", i+1)
		m := &machine{Machine: b.Add(name, address(i), b.dir+"/"+name), b: b, i: i, port: port(i), want: Want{Serves: true}}
		m.Config = map[string]string{
			"name": name, "cluster": "acme", "base_port": fmt.Sprint(m.port), "voters": fmt.Sprint(voters), "secret_file": m.write("secret", b.secret+"\n"),
			"data_dir": m.data(), "socket": m.socket(),
		}
		m.list = m.join(0, join)
		b.machines = append(b.machines, m)
	}
	return b.machines[len(b.machines)-n:]
}

func address(i int) netip.Addr { return netip.AddrFrom4([4]byte{10, 0, 0, byte(i + 1)}) }

// port is the gossip port of a machine. Each has its own, so that one node's ports
// can be cut and no other's.
func port(i int) int { return 4780 + 10*i }

// fleet adds the machines that form one cluster, all of them on its join list.
func (b *boot) fleet(n int) []*machine { return b.add(n, n, n) }

// join sets the join list to machines from one to before another.
func (m *machine) join(from, to int) string {
	var addrs []string
	for i := from; i < to; i++ {
		addrs = append(addrs, fmt.Sprintf("%s:%d", address(i), port(i)))
	}
	m.Config["join"] = "[" + strings.Join(addrs, ", ") + "]"
	return m.Config["join"]
}

// sleep waits for a random time, up to limit.
func (b *boot) sleep(limit time.Duration) {
	time.Sleep(time.Duration(b.rand.Int64N(int64(limit))))
}

// start switches machines on in any order, with up to pause between two.
func (b *boot) start(pause time.Duration, all ...*machine) {
	for _, i := range b.rand.Perm(len(all)) {
		all[i].on()
		b.sleep(pause)
	}
}

// cut swallows what goes from one machine to another where way says so.
func (b *boot) cut(way func(from, to int) bool) { b.impair(kernel.Link{Cut: true}, way) }

func (b *boot) impair(l kernel.Link, way func(from, to int) bool) {
	index := func(m *kernel.Machine) int { return int(m.Addr.As4()[3]) - 1 }
	b.note("impair links: %+v", l)
	b.heals = append(b.heals, b.Impair(l, func(from, to *kernel.Machine) bool { return way(index(from), index(to)) }))
}

// heal makes all links good ones.
func (b *boot) heal() {
	for _, heal := range b.heals {
		heal()
	}
	b.note("heal")
}

// form waits for the expected state. No faults happen from now on.
func (b *boot) form() {
	b.do(func() error {
		b.note("nothing is in the way any more")
		for began := time.Now(); ; time.Sleep(glance) {
			b.look()
			broken, open := Judge(b.seen)
			switch took := time.Since(began); {
			case len(open) == 0 || len(broken) > 0:
				b.note("all is as it must be")
				b.formed = took
				return nil
			case took > patience:
				return fmt.Errorf("%w: after %v: %s", errOpen, patience, strings.Join(open, "; "))
			}
		}
	})
}

// look looks at all machines that are on.
func (b *boot) look() {
	b.seen.Nodes = nil
	for _, m := range b.machines {
		if m.proc != nil {
			b.seen.Nodes = append(b.seen.Nodes, m.look())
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
	m := b.machines[slices.IndexFunc(b.machines, func(m *machine) bool { return m.Name == n.Name })]
	b.do(func() error {
		return m.Run(func() error {
			ctx, cancel := context.WithTimeout(context.Background(), patience)
			defer cancel()
			for ; ; time.Sleep(glance) {
				c, err := node.Dial(ctx, m.socket())
				if err == nil {
					err = errors.Join(op(ctx, c.Etcd()), c.Close(ctx))
				}
				if err == nil || ctx.Err() != nil {
					return err
				}
			}
		})
	})
}
