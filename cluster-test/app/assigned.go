package app

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/recipes"
)

const assigned = "assigned" // the service whose instances share the keys out

var assignedKeys = []string{"0", "1", "2", "3", "4", "5", "6", "7"}

func lockOf(key string) string { return assigned + "/" + key }

// assignments: each process has one instance after the other, which works on the keys that are
// assigned to it. With an even seed the shares are even.
type assignments struct {
	*registry
	instances int
	settled   bool
}

func newAssignments(a *app) use { return &assignments{registry: &registry{app: a}} }

func (s *assignments) work(ctx context.Context) {
	for r := rand.New(rand.NewPCG(s.Seed, uint64(s.Life))); ctx.Err() == nil; {
		stay, leave := context.WithTimeout(ctx, upTo(r, s.rest(4*TTL)))
		s.serve(stay)
		leave()
	}
}

// serve is the life of one instance.
func (s *assignments) serve(ctx context.Context) {
	s.instances++
	me := s.register(ctx, assigned, fmt.Sprint(s.Process(), "-", s.instances), true)
	if me == nil {
		sleep(ctx, 100*time.Millisecond) // a refusal takes no time
		return
	}
	if s.even() {
		me.Registration.Update(ctx, func(in *recipes.Instance) { in.EvenShares = true }) // it holds also if the wait ends early
	}
	o := s.rec.Call(history.Op{Kind: judge.RunAssigned, Name: assigned})
	err := me.RunAssigned(ctx, slices.Values(assignedKeys), func(mine context.Context, key string, h *recipes.Held) error {
		return s.tend(mine, me, key, h, o.Call)
	})
	o.Result, o.Error = s.outcome(err)
	s.rec.Return(o)
	s.close(me)
}

func (s *assignments) even() bool { return s.Seed%2 == 0 }

// tend works on a key until the key moves to another instance, or something fails. Then it takes a
// while to end. A careless worker does not check whether the key is still locked.
func (s *assignments) tend(mine context.Context, me *offer, key string, h *recipes.Held, since int64) error {
	name, careless := lockOf(key), rand.N(2) == 0
	s.rec.Note(history.Op{Kind: judge.Acquire, Name: name, Fence: h.Fence(), Call: since, Result: history.OK})
	defer s.turn(0, name, h)()
	for fails := time.Now().Add(rand.N(10 * s.rest(TTL))); mine.Err() == nil && time.Now().Before(fails); sleep(mine, s.glance()) {
		o := history.Op{Kind: judge.KeyWork, Name: name, Fence: h.Fence(), Result: history.No}
		if in, err := s.node.Service(assigned).Assign(key); s.even() || (err == nil && in.ID == me.op.Item) { // Assign does not know the others' keys
			o.Result = history.OK
		}
		s.rec.Note(o)
		s.hold(mine, name, 0, h, 200*time.Millisecond, careless)
	}
	s.hold(context.Background(), name, 0, h, rand.N(TTL), careless)
	return errors.New("not this time")
}

// afterFaults checks that somebody works on every key. At the second call all processes have
// stopped their work, and it records what is left.
func (s *assignments) afterFaults(ctx context.Context) error {
	if s.settled {
		return s.left(ctx)
	}
	s.settled = true
	var serving sync.WaitGroup
	defer serving.Wait()
	stay, leave := context.WithCancel(ctx)
	defer leave()
	serving.Go(func() { s.serve(stay) })
	for _, key := range assignedKeys {
		for {
			info, err := s.node.Mutex(lockOf(key)).Info(ctx)
			if err != nil {
				return fmt.Errorf("nobody works on the key %s: %w", key, err)
			}
			if len(info.Holders) > 0 {
				break
			}
			sleep(ctx, s.glance())
		}
	}
	if s.even() {
		return s.shared(ctx)
	}
	return nil
}

// shared records how the keys are shared, once that is even, or when ctx ends. Each key moves alone,
// and instances leave meanwhile.
func (s *assignments) shared(ctx context.Context) error {
	o := history.Op{Kind: judge.Assignment, Name: assigned, Result: history.OK}
	for {
		service, err := s.node.Service(assigned).Info(ctx)
		if err != nil {
			return err
		}
		locks, err := s.node.Recipes().Locks(ctx)
		if err != nil {
			return err
		}
		o.N, o.Items = int64(len(service.Instances)), nil
		for _, l := range locks {
			if strings.HasPrefix(l.Name, lockOf("")) && len(l.Holders) > 0 {
				o.Items = append(o.Items, l.Holders[0].Owner)
			}
		}
		old := slices.ContainsFunc(service.Instances, func(in recipes.Instance) bool { return !in.EvenShares }) // of a build that knows no even shares
		if old && o.N > 1 {
			return nil
		}
		if (len(o.Items) == len(assignedKeys) && judge.IsBalanced(o.Items, int(o.N))) || ctx.Err() != nil {
			s.rec.Note(o)
			return nil
		}
		sleep(ctx, s.glance())
	}
}

func (s *assignments) left(ctx context.Context) error {
	sleep(ctx, TTL+time.Second) // of who died
	service, err := s.node.Service(assigned).Info(ctx)
	if err != nil {
		return err
	}
	locks, err := s.node.Recipes().Locks(ctx)
	if err != nil {
		return err
	}
	o := history.Op{Kind: judge.Leftovers, Result: history.OK, Items: items(service.Instances)}
	for _, l := range locks {
		if strings.HasPrefix(l.Name, lockOf("")) {
			o.Items = append(o.Items, l.Name)
		}
	}
	s.rec.Note(o)
	return nil
}
