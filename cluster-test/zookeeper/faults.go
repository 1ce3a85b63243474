package main

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/quorate/quorate/cluster-test/rig"
	"github.com/quorate/quorate/cluster-test/slowsync"
	"github.com/quorate/quorate/cluster-test/wire"
)

//go:embed Recipes.java
var recipesJava []byte

// The machines of a run with faults. The first three vote, and the fourth keeps a copy.
const (
	served     = 4
	clientNode = 5 // has client: true
	javaHost   = 6
)

// faults lets Curator's recipes work through members and served machines. Before each fault, the lock and the latch
// go to a client that knows only the victim's port. That client cannot move. If its node is gone, others must take
// both over, and it must have given them up by then. If the disk is only slow or full, it must keep both. A
// client that begins at the victim and knows the other ports must keep its session and its lock. All others must keep
// their sessions.
func (r run) faults(ctx context.Context, kinds, victims []string) error {
	if err := rig.Equipped(); err != nil {
		return err
	}
	machines, err := r.NewMachines("zoo", javaHost+1)
	if err != nil {
		return err
	}
	nodes, err := r.startMachines(ctx, machines)
	if err != nil {
		return err
	}
	for _, d := range nodes {
		defer func() { d.Off(); d.Disk.Close() }()
	}
	port := func(i int) string { return netip.AddrPortFrom(machines.Address(i), 2181).String() }
	pinned := []int{0, 1, 2, served}
	var clients []string
	for _, i := range pinned {
		clients = append(clients, port(i))
	}
	clients = append(clients, port(0)+","+port(1)+","+port(2), port(served)+","+port(clientNode))
	java, err := r.startRecipes(machines.On(javaHost), clients)
	if err != nil {
		return err
	}
	if err := java.ask(ctx, "work"); err != nil {
		return err
	}

	cut := func(victim int, cut bool) error { // from the other nodes, but not from its clients
		for i := range nodes {
			machines.Set(victim, i, wire.Link{Cut: cut && i != victim})
			machines.Set(i, victim, wire.Link{Cut: cut && i != victim})
		}
		return nil
	}
	for _, f := range []struct {
		kind, outcome string
		begin, end    func(victim int) error
	}{
		{"kill", "takeover", func(i int) error { return nodes[i].Kill() }, func(i int) error { return nodes[i].Start(r.peer) }},
		{"pause", "takeover", func(i int) error { nodes[i].Signal(syscall.SIGSTOP); return nil }, func(i int) error { nodes[i].Signal(syscall.SIGCONT); return nil }},
		{"cut", "takeover", func(i int) error { return cut(i, true) }, func(i int) error { return cut(i, false) }},
		{"slow", "keep", func(i int) error { nodes[i].Disk.Set(100 * time.Millisecond); return nil }, func(i int) error { nodes[i].Disk.Set(0); return nil }},
		{"full", "keep", func(i int) error { return rig.Volume(nodes[i].Data()).Fill(110 << 20) }, func(i int) error { return rig.Volume(nodes[i].Data()).Free() }},
	} {
		for _, role := range victims {
			if len(kinds) > 0 && !slices.Contains(kinds, f.kind) {
				continue
			}
			victim, err := cast(ctx, nodes, role)
			if err != nil {
				return err
			}
			say("%s: the %s node %s", f.kind, role, nodes[victim].Name)
			favour := fmt.Sprint("favour ", slices.Index(pinned, victim), " ", strings.Join(clients[:len(pinned)], ","), " ", port(victim))
			for _, step := range []func() error{
				func() error { return java.ask(ctx, favour) },
				func() error { return f.begin(victim) },
				func() error { return java.ask(ctx, f.outcome) },
				func() error { return java.ask(ctx, "mover "+f.outcome) },
				func() error { return f.end(victim) },
				func() error { return java.ask(ctx, "work") },
			} {
				if err := step(); err != nil {
					return err
				}
			}
		}
	}
	return java.ask(ctx, "judge")
}

func (r run) startMachines(ctx context.Context, machines *rig.Machines) ([]*rig.Daemon, error) {
	var addresses []netip.AddrPort
	for i := range javaHost {
		addresses = append(addresses, netip.AddrPortFrom(machines.Address(i), 7946))
	}
	nodes, err := r.NewDaemons(r.Dir, "zoo", addresses, rig.Voters)
	if err != nil {
		return nil, err
	}
	nodes[clientNode].Config["client"] = "true"
	delete(nodes[clientNode].Config, "base_port")
	for i, d := range nodes {
		d.Disk = &slowsync.Disk{}
		if err := rig.Volume(d.Data()).Mount(); err != nil {
			return nil, err
		}
		// The small quota makes for many checkpoints.
		d.Machine, d.Config["apps"] = machines.On(i), fmt.Sprintf("{shop: {zookeeper: 2181, listen: 0.0.0.0, plain: %s/32, quota: 8MiB}}", machines.Address(javaHost))
		if err := d.Start(r.peer); err != nil {
			return nil, err
		}
		if i < rig.Voters-1 {
			continue
		}
		// One after the other, so that each gets its role.
		if err := errors.Join(d.Ready(ctx), awaitVoters(ctx, d), await(ctx, 200*time.Millisecond, func() error {
			s, err := d.Remote().Status(ctx)
			if err == nil && i >= rig.Voters && count(s, "learner") == 0 {
				return errors.New("no node keeps a copy")
			}
			return err
		})); err != nil {
			return nil, err
		}
	}
	return nodes, nil
}

// cast returns a node that has the role now.
func cast(ctx context.Context, nodes []*rig.Daemon, role string) (int, error) {
	voters := ensemble{addresses: make([]string, rig.Voters), leads: func(ctx context.Context, i int) bool { return leads(ctx, nodes[i]) }}
	leader, err := voters.leader(ctx)
	switch role {
	case "leader":
		return leader, err
	case "follower":
		return (leader + 1) % rig.Voters, err
	case "served":
		return served, err
	}
	return 0, fmt.Errorf("no node is called %q", role)
}

// recipes is the program in Recipes.java.
type recipes struct{ rig.Program }

func (r run) startRecipes(machine, clients []string) (recipes, error) {
	source := filepath.Join(r.Dir, "Recipes.java")
	if err := os.WriteFile(source, recipesJava, 0o600); err != nil {
		return recipes{}, err
	}
	java := []string{"java", "-Xmx256m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-Dorg.slf4j.simpleLogger.showDateTime=true",
		"-cp", jars("curator-recipes", "curator-framework", "curator-client", "zookeeper", "guava", "slf4j-simple"), source}
	p, err := r.Start(filepath.Join(r.Dir, "recipes.log"), slices.Concat(machine, java, clients)...)
	return recipes{p}, err
}

// ask gives the program a command, and waits until it is carried out.
func (p recipes) ask(ctx context.Context, command string) error {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Minute)
	defer cancel()
	if err := p.Say(command + "\n"); err != nil {
		return p.Explain(err)
	}
	line, err := p.Next(ctx)
	if err != nil {
		return err
	}
	told, ok := strings.CutPrefix(line, "ok")
	if !ok {
		return fmt.Errorf("%w: %s: %s", errWrong, command, line)
	}
	if told != "" {
		say(" %s", told)
	}
	return nil
}
