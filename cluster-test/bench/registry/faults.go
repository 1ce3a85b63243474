package registry

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/quorate/quorate/cluster-test/bench/figure"
	"github.com/quorate/quorate/cluster-test/rig"
	"github.com/quorate/quorate/cluster-test/wire"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

const (
	servers       = 3
	clientMachine = servers
	afterFault    = recipes.DefaultTTL + 3*time.Second // for how long the clients continue
)

// A faultSite has three servers and the clients, each on a machine of its own. All use one node by its socket.
type faultSite struct {
	site     *rig.Site
	machines *rig.Machines
	node     *node.Node
	programs [servers + 1]rig.Program
}

// RunFaults counts the requests that fail when one of three servers is killed, restarts, stops or loses power.
func RunFaults(ctx context.Context, say func(format string, args ...any)) (rows []figure.Row, err error) {
	var s faultSite
	if s.site, _, err = rig.NewSite(); err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, s.site.End(false)) }()
	if s.machines, err = s.site.NewMachines("web", len(s.programs)); err != nil {
		return nil, err
	}
	defer s.machines.Close()
	if s.node, err = node.Start(ctx, node.Config{DataDir: filepath.Join(s.site.Dir, "node")}); err != nil {
		return nil, err
	}
	defer s.node.Close()
	for i := range s.programs {
		if err := s.start(i); err != nil {
			return nil, err
		}
		defer func() { s.programs[i].Off() }()
	}
	for _, fault := range []struct {
		name    string
		inflict func() error
	}{
		{"kill", func() error { return s.programs[0].Kill() }},
		{"restart", func() error { s.programs[1].Off(); return s.start(1) }},
		{"graceful stop", func() error { s.programs[2].Signal(syscall.SIGTERM); return nil }},
		{"power cut", func() error {
			s.machines.Set(0, clientMachine, wire.Link{Cut: true})
			s.machines.Set(clientMachine, 0, wire.Link{Cut: true})
			return s.programs[0].Kill()
		}},
	} {
		say("%s", fault.name)
		failed, err := s.countFailures(ctx, fault.inflict)
		if err != nil {
			return rows, fmt.Errorf("%s: %w", fault.name, err)
		}
		rows = append(rows,
			figure.AtMost(fault.name+": failed GETs", float64(failed[byGET]), "", 0, ""),
			figure.Print(fault.name+": failed POSTs", float64(failed[byPOST]), ""),
			figure.Print(fault.name+": failed gRPC calls", float64(failed[byDialOptions]), "").Beside(float64(failed[byEtcdResolver])))
	}
	return rows, nil
}

// start starts the program of a machine.
func (s *faultSite) start(machine int) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	arg := ServerArg
	if machine == clientMachine {
		arg = ClientsArg
	}
	p, err := s.site.Start(filepath.Join(s.site.Dir, fmt.Sprint("log", machine)), append(s.machines.On(machine), self, arg)...)
	if err != nil {
		return err
	}
	s.programs[machine] = p
	return p.Send(childConfig{Socket: s.node.Socket(), Host: s.machines.Address(machine).String()})
}

// countFailures brings all servers up, and lets the clients send through one fault.
func (s *faultSite) countFailures(ctx context.Context, inflict func() error) (failed failures, err error) {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Minute)
	defer cancel()
	for i := range servers {
		if !s.programs[i].Runs() {
			if err := s.start(i); err != nil {
				return failed, err
			}
		}
	}
	for {
		info, err := s.node.Service(rpcService).Info(ctx)
		if err != nil {
			return failed, fmt.Errorf("wait for the servers: %w", err)
		}
		if len(info.Instances) == servers && info.Serving() == servers {
			break
		}
		wait.Sleep(ctx, 100*time.Millisecond)
	}
	clients := s.programs[clientMachine]
	if err := errors.Join(clients.Send(true), clients.Expect(ctx, "sending")); err != nil {
		return failed, clients.Explain(err)
	}
	wait.Sleep(ctx, 3*time.Second)
	if err := inflict(); err != nil {
		return failed, err
	}
	wait.Sleep(ctx, afterFault)
	if err := clients.Send(false); err != nil {
		return failed, clients.Explain(err)
	}
	line, err := clients.Next(ctx)
	if err != nil {
		return failed, clients.Explain(err)
	}
	err = json.Unmarshal([]byte(line), &failed)
	return failed, err
}
