package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

// A fault hits the machine of the primary.
type fault struct {
	name           string
	postgres, node bool          // what is killed
	lasts          time.Duration // at least; and until rows are written again
	stays          bool          // the primary must stay
}

var (
	primaryKilled = fault{name: "the primary is killed", postgres: true}
	nodeRestarts  = fault{name: "its node is killed, and starts again", node: true}
	nodeDown      = fault{name: "its node is down for 30 s", node: true, lasts: 30 * time.Second}
	powerCut      = fault{name: "both are killed", postgres: true, node: true}
)

func (p programs) patroni(ctx context.Context, parts []string) error {
	all := map[string]func(context.Context) error{"loopback": p.onLoopback, "network": p.overNetwork, "move": p.moveOver}
	for _, part := range parts {
		if all[part] == nil {
			return fmt.Errorf("--only has %q; there are loopback, network and move", part)
		}
	}
	if err := install(ctx); err != nil {
		return err
	}
	for _, part := range parts {
		say("%s: starting three machines", part)
		if err := all[part](ctx); err != nil {
			return fmt.Errorf("%s: %w", part, err)
		}
	}
	fmt.Println("no acknowledged row was lost")
	return nil
}

// loopbackNodes serve the user postgres on a port of their machine.
func (p programs) loopbackNodes(ctx context.Context) (*store, error) {
	return p.startNodes(ctx, 3, func(s *store, i int) string { return fmt.Sprintf("patroni port=%d group=postgres", s.port(i, 0)) })
}

// beside and allHosts are Patroni's etcd3 on machine i.
func (s *store) beside(i int) string { return fmt.Sprintf("host: %q", s.address(i, 0)) }

func (s *store) allHosts(int) string {
	return fmt.Sprintf(`hosts: "%s,%s,%s"`, s.address(0, 0), s.address(1, 0), s.address(2, 0))
}

func (p programs) onLoopback(ctx context.Context) error {
	nodes, err := p.loopbackNodes(ctx)
	if err != nil {
		return err
	}
	defer nodes.close()
	_, err = p.suffer(ctx, nodes, nodes.beside, primaryKilled, nodeRestarts, nodeDown, powerCut)
	return err
}

func (p programs) overNetwork(ctx context.Context) error {
	nodes, err := p.startNodes(ctx, 3, func(s *store, i int) string { return fmt.Sprintf("patroni port=%d listen=0.0.0.0", s.port(i, 0)) })
	if err != nil {
		return err
	}
	defer nodes.close()
	certs := filepath.Join(p.dir, "certs")
	if _, err := output(ctx, "install", "-d", "-o", "postgres", certs); err != nil {
		return err
	}
	if _, err := output(ctx, p.peer, "app", "cert", "patroni", certs, "--socket", nodes.socket(0)); err != nil {
		return err
	}
	down := nodeDown
	down.stays = true
	_, err = p.suffer(ctx, nodes, func(i int) string {
		return nodes.allHosts(i) + fmt.Sprintf(", protocol: https, cacert: %[1]s/ca.pem, cert: %[1]s/patroni.pem, key: %[1]s/patroni.key", certs)
	}, down, primaryKilled, powerCut)
	return err
}

// suffer starts a site on the store, and injects one fault after the other. It returns for each the
// longest time without a write.
func (p programs) suffer(ctx context.Context, keys *store, etcd3 func(int) string, faults ...fault) (gaps []time.Duration, err error) {
	s, err := p.startSite(ctx, etcd3)
	if err != nil {
		return nil, err
	}
	defer s.close()
	for round, f := range faults {
		// Patroni renews its lease every 5 s, so the moment of a fault matters. The rounds spread over that time.
		if err := sleep(ctx, 5*time.Second*time.Duration(round)/time.Duration(len(faults))); err != nil {
			return nil, err
		}
		gap, err := s.suffer(ctx, keys, f)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", f.name, err)
		}
		gaps = append(gaps, gap)
	}
	return gaps, nil
}

func (s *site) suffer(ctx context.Context, keys *store, f fault) (time.Duration, error) {
	was, err := s.settle(ctx)
	if err != nil {
		return 0, err
	}
	began := time.Now()
	if f.node {
		keys.kill(was)
	}
	if f.postgres {
		s.kill(was)
	}
	if err := errors.Join(sleep(ctx, f.lasts), s.awaitWrite(ctx, time.Now().Add(time.Second))); err != nil {
		return 0, err
	}
	gap := s.longestGap(began) // the return of the machine is no part of it
	if err := errors.Join(keys.start(was), s.start(was)); err != nil {
		return 0, err
	}
	if !f.postgres { // until Patroni has met the fault, and its lease would have ended
		if err := sleep(ctx, time.Until(began.Add(25*time.Second))); err != nil {
			return 0, err
		}
		gap = s.longestGap(began)
	}
	return gap, s.judge(ctx, f, was, gap)
}

// judge says what came of a fault, and whether a promise was broken.
func (s *site) judge(ctx context.Context, f fault, was int, gap time.Duration) error {
	now, err := s.settle(ctx)
	if err != nil {
		return err
	}
	rows, err := s.check(ctx, s.sqlPort(now))
	if err != nil {
		return err
	}
	say("%s: the primary was pg%d and is pg%d; %v without a write; all %d acknowledged rows are there", f.name, was, now, gap, rows)
	if f.stays && now != was {
		return fmt.Errorf("%w: the primary was to stay", errBroken)
	}
	return nil
}

// moveOver follows docs/apps.md from a stock etcd to the nodes, while rows are written.
func (p programs) moveOver(ctx context.Context) error {
	stock, err := p.startStock(3)
	if err != nil {
		return err
	}
	defer stock.close()
	nodes, err := p.loopbackNodes(ctx)
	if err != nil {
		return err
	}
	defer nodes.close()
	s, err := p.startSite(ctx, stock.allHosts)
	if err != nil {
		return err
	}
	defer s.close()
	was, err := s.settle(ctx)
	if err != nil {
		return err
	}
	began := time.Now()
	if _, err := output(ctx, "patronictl", "-c", s.file(0), "pause", "--wait"); err != nil {
		return err
	}
	old, err := clientv3.New(clientv3.Config{Endpoints: []string{stock.address(0, 0)}, Logger: zap.NewNop()})
	if err != nil {
		return err
	}
	defer old.Close()
	for _, name := range []string{"initialize", "config", "sync"} {
		key := "/service/demo/" + name
		got, err := old.Get(ctx, key)
		if err != nil || got.Count != 1 {
			return errors.Join(fmt.Errorf("read %s", key), err)
		}
		if _, err := output(ctx, p.peer, "kv", "put", "--app", "patroni", "--socket", nodes.socket(0), key, string(got.Kvs[0].Value)); err != nil {
			return err
		}
	}
	for i := range s.boxes {
		if err := errors.Join(s.configure(i, nodes.beside(i)), s.restartPatroni(i)); err != nil {
			return err
		}
	}
	if err := await(ctx, "all three are known to the nodes", func() bool {
		for _, key := range []string{"leader", "members/pg0", "members/pg1", "members/pg2"} {
			if _, err := output(ctx, p.peer, "kv", "get", "--app", "patroni", "--socket", nodes.socket(0), "/service/demo/"+key); err != nil {
				return false
			}
		}
		return true
	}); err != nil {
		return err
	}
	if _, err := output(ctx, "patronictl", "-c", s.file(0), "resume", "--wait"); err != nil {
		return err
	}
	for i := range stock.running {
		stock.kill(i)
	}
	if err := sleep(ctx, 25*time.Second); err != nil {
		return err
	}
	if err := s.judge(ctx, fault{name: "moved over from a stock etcd", stays: true}, was, s.longestGap(began)); err != nil {
		return err
	}
	_, err = s.suffer(ctx, nodes, powerCut)
	return err
}
