package upgrade

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/quorate/quorate/cluster-test/rig"
	"github.com/quorate/quorate/recipes"
)

// Stayers are commands that run for as long as the cluster is upgraded: one has a lock, one
// at each node waits for it, and one at each node keeps a service registered.
type Stayers struct {
	nodes             []*Node
	dir               string
	holder            rig.Program
	waiters, services []rig.Program
	before            recipes.LockInfo
	asked             int // the node that There asked last
}

// stays is the name of the lock and of the service.
const stays = "stays"

// Stay starts them, each with the program of another version.
func Stay(ctx context.Context, nodes []*Node, builds []Build, dir string) (s *Stayers, err error) {
	s = &Stayers{nodes: nodes, dir: dir}
	start := func(i int, args ...string) (p rig.Program) {
		if err == nil {
			p, err = nodes[i].Background(builds[i%len(builds)], filepath.Join(dir, fmt.Sprint(args[0], i)), args...)
		}
		return p
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	s.holder = start(0, "lock", stays, "--ttl", ttl, "--", "cat")
	if err := s.until(ctx, err, func(l recipes.LockInfo, _ recipes.ServiceInfo) bool { return len(l.Holders) == 1 }); err != nil {
		return s, err
	}
	for i, n := range nodes {
		s.services = append(s.services, start(i, "registry", "register", stays, fmt.Sprintf("10.0.0.%d:80", i+1), "--id", n.Name, "--ttl", ttl))
		s.waiters = append(s.waiters, start(i, "lock", stays, "--ttl", ttl, "--", "sh", "-c", turn, s.turns()))
	}
	return s, s.until(ctx, err, func(l recipes.LockInfo, r recipes.ServiceInfo) bool {
		s.before = l
		return len(l.Waiters) == len(nodes) && r.Serving() == len(nodes)
	})
}

func (s *Stayers) turns() string { return filepath.Join(s.dir, "turns") }

func (s *Stayers) until(ctx context.Context, err error, is func(recipes.LockInfo, recipes.ServiceInfo) bool) error {
	for end := time.Now().Add(patience); err == nil; time.Sleep(50 * time.Millisecond) {
		l, r, lerr := s.look(ctx, s.nodes[0])
		if err = lerr; err == nil && is(l, r) {
			return nil
		}
		if err == nil && time.Now().After(end) {
			err = fmt.Errorf("not all that stay came: %+v, %+v", l, r)
		}
	}
	return err
}

func (s *Stayers) look(ctx context.Context, n *Node) (l recipes.LockInfo, r recipes.ServiceInfo, err error) {
	lock, err := n.Peer(ctx, n.Build, "lock", "show", stays, "-o", "json")
	service, serr := n.Peer(ctx, n.Build, "registry", "show", stays, "-o", "json")
	if err = errors.Join(err, serr); err == nil {
		err = errors.Join(json.Unmarshal([]byte(lock), &l), json.Unmarshal([]byte(service), &r))
	}
	return l, r, err
}

// There demands that all of them are shown, with the claims that they had at first.
func (s *Stayers) There(ctx context.Context) error {
	s.asked = (s.asked + 1) % len(s.nodes)
	n := s.nodes[s.asked]
	l, r, err := s.look(ctx, n)
	if err == nil && (!slices.Equal(claims(l), claims(s.before)) || r.Serving() != len(s.nodes)) {
		err = fmt.Errorf("%s, of %s, shows that of those who stayed somebody is gone: %+v, at first %+v; %+v", n.Name, n.Build.Name, l, s.before, r)
	}
	return err
}

// claims is who holds and who waits, by what each version shows of them.
func claims(l recipes.LockInfo) (all []string) {
	for i, c := range slices.Concat(l.Holders, l.Waiters) {
		all = append(all, fmt.Sprintln(i < len(l.Holders), c.Key, c.Fence, c.Owner, c.Since, c.Shared, c.Weight))
	}
	return all
}

// End has the holder give the lock back, and demands that each that waited gets its turn.
func (s *Stayers) End(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	err := s.holder.Stop(ctx, 0)
	for _, p := range s.waiters {
		err = errors.Join(err, p.Stop(ctx, 0))
	}
	for _, p := range s.services {
		p.Stop(ctx, syscall.SIGTERM) // its code is that of the signal
	}
	return errors.Join(err, oneByOne(s.turns(), true))
}
