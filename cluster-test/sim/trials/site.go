//go:build linux && amd64

package trials

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/quorate/quorate/cluster-test/sim/kernel"
	"github.com/quorate/quorate/cluster-test/sim/plan"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes/setting"
)

// quietTime outlasts the wait for an earlier trial, and a whole trial. Nothing changes after so long without a call or a verdict.
const quietTime = revertAfter + 30*time.Second

// A site is one run.
type site struct {
	*kernel.World
	rand         *rand.Rand
	machines     []*machine
	run          Run
	result       plan.Result
	ids          map[int64]int // Network.ID by version
	lastActivity time.Duration
}

// Play does what follows from the plan's seed, with the machines' files below dir. The plan's options may name the faults.
func Play(w *kernel.World, p plan.Plan, dir string, _ bool) plan.Result {
	s := &site{World: w, rand: rand.New(rand.NewPCG(p.Seed, 5)), ids: map[int64]int{}, result: plan.Result{Faults: map[string]int{}, Counts: map[string]int{}}}
	deck := slices.DeleteFunc(slices.Clone(faults), func(f fault) bool { return len(p.With) > 0 && !slices.Contains(p.With, f.name) })
	if len(deck) == 0 {
		fmt.Fprintf(os.Stderr, "there is no fault %q of trials: see sim/trials/faults.go\n", p.With)
		os.Exit(2)
	}
	s.form(dir)

	// The first change comes after 10 s, so that a fault may precede it.
	var steps sync.WaitGroup
	at := func(delay time.Duration, do func()) {
		steps.Go(func() {
			time.Sleep(delay)
			do()
			s.lastActivity = s.Now()
		})
	}
	for i, delay := range []time.Duration{0, s.upTo(70 * time.Second)}[:1+s.rand.IntN(2)] {
		next := s.drawNetwork(i + 1)
		at(10*time.Second+delay, func() { s.change(next) })
	}
	for range pick(s.rand, 0, 1, 1, 2, 2) {
		f, victim := pick(s.rand, deck...), pick(s.rand, s.machines...)
		at(s.upTo(80*time.Second), func() {
			s.say("FAULT %s on %s", f.name, victim.Name)
			s.result.Faults["trial: "+f.name]++
			f.do(s, victim)
		})
	}
	steps.Wait()
	for end := s.Now() + 20*time.Minute; s.Now()-s.lastActivity < quietTime; time.Sleep(time.Second) {
		if s.Now() > end {
			s.fail("the machines keep applying versions")
			break
		}
	}
	s.check()
	s.result.Log = w.Logged()
	return s.result
}

// form starts three voters, two, or a voter and a learner.
func (s *site) form(dir string) {
	shape := pick(s.rand, [2]int{3, 3}, [2]int{3, 3}, [2]int{3, 3}, [2]int{3, 3}, [2]int{2, 1}, [2]int{2, 2})
	s.say("%d machines, of which %d vote", shape[0], shape[1])
	s.run.Voters = shape[1]
	cfg := node.Config{Cluster: "sim", Secret: node.SecretText(node.NewSecret()), Voters: shape[1], TTL: ttl}
	byKernel := map[*kernel.Machine]*machine{}
	for i := range shape[0] {
		name, addr := fmt.Sprint("n", i+1), netip.AddrFrom4([4]byte{10, 0, 0, byte(i + 1)})
		m := &machine{Machine: s.Add(name, addr, dir+"/"+name), s: s, network: &Network{}, callTime: s.upTo(pick(s.rand, 50*time.Millisecond, 10*time.Second))}
		s.machines, byKernel[m.Machine] = append(s.machines, m), m
		if i < shape[1] {
			cfg.Join = append(cfg.Join, addr.String())
		}
	}
	s.Impair(kernel.Link{Cut: true}, func(from, to *kernel.Machine) bool {
		a, b := byKernel[from], byKernel[to]
		return !a.isOnline() || !b.isOnline() || a.network.Subnet != b.network.Subnet
	})
	for i, m := range s.machines {
		cfg.Name, cfg.DataDir, cfg.Socket = m.Name, m.Disk.Dir+"/data", m.Dir+"/peer.sock"
		m.cfg, m.votes = cfg, i < shape[1]
		m.start()
	}
	for _, m := range s.machines {
		for end := s.Now() + 2*time.Minute; m.tryWrite() != nil; time.Sleep(time.Second) {
			if s.Now() > end {
				s.fail("%s has not joined", m.Name)
				return
			}
		}
	}
	time.Sleep(15 * time.Second) // for the first calls, and the learner
}

// drawNetwork returns a move of all machines, or a version that cuts some off, or both.
func (s *site) drawNetwork(id int) Network {
	n := Network{ID: id, Subnet: pick(s.rand, 0, id, id, id)}
	switch s.rand.IntN(6) {
	case 0:
		n.CutOff = []string{pick(s.rand, s.machines...).Name}
	case 1:
		n.CutOff = []string{"n1", "n2", "n3"}
	}
	return n
}

// change stores a version through the first machine that has a quorum.
func (s *site) change(next Network) {
	for _, m := range s.machines {
		err := m.use(3*time.Second, func(ctx context.Context, n *node.Node) error {
			_, err := setting.New(n, settingName, Network{}).Set(ctx, next)
			return err
		})
		s.say("%s sets %+v: %v", m.Name, next, err)
		if err == nil {
			s.run.Changes = append(s.run.Changes, next)
			return
		}
	}
	s.run.Changes = nil // it may still be stored
}

func (s *site) check() {
	for _, m := range s.machines {
		if m.holds > 0 {
			continue
		}
		if m.network == nil {
			s.fail("%s has no network", m.Name)
			return
		}
		s.run.Final = append(s.run.Final, Final{m.Name, *m.network, m.tryWrite() == nil})
	}
	broken, limit := Judge(s.run)
	s.say("in the end: %+v %s", s.run.Final, limit)
	for _, v := range broken {
		s.result.Violations = append(s.result.Violations, plan.Violation{At: s.Now(), Recipe: "trials", Rule: v.Rule, Text: v.Text})
	}
	if limit != "" {
		s.result.Counts["trial: "+limit]++
	}
	for _, t := range s.run.Trials {
		s.result.Counts[fmt.Sprint("trial: passed ", t.Passed)]++
	}
}

func (s *site) say(format string, args ...any) { fmt.Fprintf(s.Log("#"), format, args...) }

func (s *site) fail(format string, args ...any) {
	s.result.Violations = append(s.result.Violations, plan.Violation{At: s.Now(), Recipe: "trials", Rule: "the programs keep working", Text: fmt.Sprintf(format, args...)})
}

func (s *site) upTo(d time.Duration) time.Duration { return time.Duration(s.rand.Int64N(int64(d))) }

func pick[T any](r *rand.Rand, of ...T) T { return of[r.IntN(len(of))] }
