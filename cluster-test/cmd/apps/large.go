package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/quorate/quorate/cluster-test/bench/figure"
)

// large fills one node, and measures what takes longer in a large database. mib is the size of its data at the end.
func (p programs) large(ctx context.Context, mib int) (rows []figure.Row, err error) {
	s, err := p.newStore(2)
	if err != nil {
		return nil, err
	}
	defer s.close()
	t, file := trio{programs: p, store: s}, func(name string) string { return filepath.Join(s.dir, name) }
	for i := range 2 {
		s.commands = append(s.commands, []string{p.peer, "run", "--config", os.DevNull, "--name", fmt.Sprint("box", i), "--data-dir", file(fmt.Sprint("data", i)), "--socket", s.socket(i),
			"--database", "8GiB", "--snapshots-every=-1s", "--apps", fmt.Sprintf("a port=%d quota=6GiB", s.port(i, 0))})
	}
	c, err := clientv3.New(clientv3.Config{Context: ctx, Endpoints: []string{s.address(0, 0)}, Logger: zap.NewNop()})
	if err != nil {
		return nil, err
	}
	defer c.Close()
	peer := func(args ...string) func() error {
		return func() error { _, err := output(ctx, p.peer, args...); return err }
	}
	start := func() error {
		if err := s.start(0); err != nil {
			return err
		}
		return peer("wait-ready", "--quorum", "--timeout", "3m", "--socket", s.socket(0))()
	}
	grow := func(from, to int) error {
		say("filling up to %d MiB", to)
		return errors.Join(await(ctx, "the port answers", func() bool { _, err := c.Get(ctx, "k"); return err == nil }), fill(ctx, c, from, to))
	}
	if err := errors.Join(start(), grow(0, mib/2)); err != nil {
		return nil, err
	}
	var with, without, ratios []float64
	for range 3 { // a count begins with the first write after a start
		t.stop(0)
		if err := start(); err != nil {
			return nil, err
		}
		a, b, err := counting(ctx, s.address(0, 0))
		if err != nil {
			return nil, err
		}
		with, without, ratios = append(with, figure.Milliseconds(a)), append(without, figure.Milliseconds(b)), append(ratios, float64(a)/float64(b))
	}
	rows = append(rows, figure.Within(fmt.Sprintf("%d MiB: the longest write while the quota is counted", mib/2), figure.Median(with), figure.Median(without), figure.Median(ratios), "ms", 2, "as long without a count"))
	if err := grow(mib/2, mib); err != nil {
		return rows, err
	}
	t.stop(0)
	join := func() error {
		secret, err := output(ctx, p.peer, "secret", "new")
		for i := range s.commands {
			s.commands[i] = slices.Concat(s.commands[i], []string{"--cluster", "acme", "--join", s.address(0, clientPorts) + "," + s.address(1, clientPorts), "--start-alone", "true",
				"--base-port", fmt.Sprint(s.port(i, clientPorts)), "--secret-file", file("secret")})
		}
		return errors.Join(err, os.WriteFile(file("secret"), []byte(secret), 0o600))
	}
	for _, step := range []struct {
		name string // empty if it is not measured
		do   func() error
	}{
		{"a start", start},
		{"", func() error {
			more, err := resident(s.running[0].Process.Pid, fmt.Sprintf("%d MiB: memory after a start", mib))
			rows = append(rows, more...)
			return err
		}},
		{"peer snapshot save", peer("snapshot", "save", file("all.db"), "--socket", s.socket(0))},
		{"etcdctl snapshot save at the port", func() error {
			_, err := output(ctx, p.etcdctl, "--endpoints", s.address(0, 0), "snapshot", "save", file("app.db"))
			return errors.Join(err, os.Remove(file("app.db")))
		}},
		{"", func() error {
			t.stop(0)
			return errors.Join(os.RemoveAll(file("data0")), os.Mkdir(file("data0"), 0o700))
		}},
		{"peer snapshot restore --data-dir", peer("snapshot", "restore", file("all.db"), "--data-dir", file("data0"))},
		{"", func() error { return errors.Join(os.Remove(file("all.db")), join(), start()) }},
		{"a new member, until it votes", func() error {
			return errors.Join(s.start(1), await(ctx, "two voters", func() bool {
				said, _ := output(ctx, p.peer, "status", "-o", "json", "--socket", s.socket(1))
				return strings.Count(said, `"voter"`) == 2
			}))
		}},
	} {
		began := time.Now()
		if err := step.do(); err != nil {
			return rows, err
		}
		if step.name != "" {
			say("%s: %v", step.name, time.Since(began).Round(time.Millisecond))
			rows = append(rows, figure.Print(fmt.Sprintf("%d MiB: %s", mib, step.name), time.Since(began).Seconds(), "s"))
		}
	}
	return rows, nil
}

// counting returns the longest write during the first count, and during as long a time after it. Status waits
// for that count.
func counting(ctx context.Context, address string) (with, without time.Duration, err error) {
	conn, err := connect(ctx, address)
	if err != nil {
		return 0, 0, err
	}
	defer conn.Close()
	longest := func(ctx context.Context) (most time.Duration) {
		for ctx.Err() == nil && err == nil {
			began := time.Now()
			err = put(context.WithoutCancel(ctx), pb.NewKVClient(conn), 0)
			most = max(most, time.Since(began))
		}
		return most
	}
	counts, counted := context.WithCancel(ctx)
	began := time.Now()
	go func() { // it ends with ctx
		defer counted()
		await(ctx, "the count ends", func() bool {
			_, err := pb.NewMaintenanceClient(conn).Status(ctx, &pb.StatusRequest{})
			return err == nil
		})
	}()
	with = longest(counts)
	say("a count took %v", time.Since(began).Round(time.Millisecond))
	after, cancel := context.WithTimeout(ctx, time.Since(began))
	defer cancel()
	without = longest(after)
	return with, without, err
}

// resident returns a process's own memory, and the pages of files that it has mapped. The kernel can take those back.
func resident(pid int, name string) (rows []figure.Row, err error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	for line := range strings.Lines(string(text)) {
		var kind string
		var kib float64
		fmt.Sscan(line, &kind, &kib) // other lines do not matter
		if what := map[string]string{"RssAnon:": "its own", "RssFile:": "mapped files"}[kind]; what != "" {
			rows = append(rows, figure.Print(name+", "+what, kib/1024, "MiB"))
		}
	}
	return rows, err
}
