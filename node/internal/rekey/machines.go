package rekey

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/bootstrap/rpc"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node/internal/env"
)

// A machine is the coordinator's view of one machine.
type machine struct {
	id, name            string
	rpc                 netip.AddrPort
	self, voter, leader bool

	state rpc.SecretResponse // from the last inspectAll
	err   error              // why it did not respond
}

// discover adds the machines that need the new secret: members, other running nodes, and proxy nodes that are down.
// It never removes a machine, because a step on this node may restart gossip with an empty list.
func (r *rotation) discover() {
	f := r.node.Facts()
	if f.Driver == nil {
		return // this node is restarting; inspectAll will report it as not ready
	}
	members := f.Members()
	upsert := func(id, name string) *machine {
		at := slices.IndexFunc(r.machines, func(m *machine) bool { return m.id == id })
		if at < 0 {
			at, r.machines = len(r.machines), append(r.machines, &machine{id: id})
		}
		r.machines[at].name = cmp.Or(name, r.machines[at].name, id)
		return r.machines[at]
	}
	for _, s := range members {
		if s.Self || (s.Role != "" && s.ID != "") {
			m := upsert(s.ID, s.Name)
			m.self, m.leader = s.Self, s.Leader
			if s.Role != "" || f.Running { // after this node has taken a step, it has no role until its member runs again
				m.voter = s.Role == "voter"
			}
		}
	}
	for _, o := range f.Driver.Nodes {
		known := slices.ContainsFunc(r.machines, func(m *machine) bool { return m.id == o.ID })
		replaced := o.Founder.Gossip == f.Own || slices.ContainsFunc(f.Driver.Nodes, func(x bootstrap.NodeStatus) bool {
			return x.Gossip && x.Founder.RPC == o.Founder.RPC
		})
		runs := (o.Gossip || o.Responds) && o.Phase != "left" && !o.Foreign
		if known || runs || (o.Phase == bootstrap.PhaseProxy && !replaced) {
			m := upsert(o.ID, o.Name)
			m.rpc = cmp.Or(o.Founder.RPC, o.RPCAddr, m.rpc)
		}
	}
	// The leader's machine goes last, so that the leader changes only once in a round.
	slices.SortStableFunc(r.machines, func(a, b *machine) int {
		return cmp.Or(compareBool(a.leader, b.leader), strings.Compare(a.name, b.name))
	})
}

func compareBool(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return 1
	}
	return -1
}

// exclude resolves ChangeSecretOptions.Without. It refuses an unknown name: after a typo, a stolen machine that
// still runs would get the new secret.
func (r *rotation) exclude(names []string) error {
	var former []bootstrap.NodeStatus
	if d := r.node.Facts().Driver; d != nil {
		former = d.Nodes
	}
	for _, name := range names {
		name = strings.TrimSpace(name)
		var ids []string
		for _, m := range r.machines {
			if m.id == name || m.name == name {
				ids = append(ids, m.id)
			}
		}
		if len(ids) > 1 {
			return newError("secret-without", fmt.Sprintf("%d machines are named %q", len(ids), name),
				"their IDs are "+strings.Join(ids, ", "), "name the machine by its ID: peer status shows them")
		}
		for _, o := range former { // the machine may have been removed, and may return during the change
			if name != "" && (o.ID == name || o.Name == name) && !slices.ContainsFunc(r.machines, func(m *machine) bool { return m.id == o.ID }) {
				ids = append(ids, o.ID)
			}
		}
		switch {
		case len(ids) == 0:
			return newError("secret-without", fmt.Sprintf("no machine is named %q", name),
				"the machines are "+strings.Join(r.names(func(*machine) bool { return true }), ", "), "correct the name: peer status shows them")
		case slices.Contains(ids, r.node.ID()):
			return newError("secret-without", "this machine cannot be left out", "it makes the new secret", "change the secret on another machine")
		}
		r.excluded = append(r.excluded, ids...)
	}
	return nil
}

func (r *rotation) isExcluded(m *machine) bool { return slices.Contains(r.excluded, m.id) }

// names returns the sorted names of the matching machines.
func (r *rotation) names(match func(*machine) bool) []string {
	names := []string{}
	for _, m := range r.machines {
		if match(m) {
			names = append(names, m.name)
		}
	}
	slices.Sort(names)
	return names
}

// inspectAll reads the state of all machines concurrently. An excluded machine gets no request at all.
func (r *rotation) inspectAll(ctx context.Context) {
	r.discover()
	var wg sync.WaitGroup
	for _, m := range r.machines {
		switch {
		case m.self:
			wg.Go(func() { m.state = r.node.Inspect(ctx) })
		case !r.isExcluded(m):
			wg.Go(func() { m.state, m.err = r.send(ctx, m, rpc.SecretRequest{Step: stepInspect}) })
		}
	}
	wg.Wait()
}

func (r *rotation) send(ctx context.Context, m *machine, req rpc.SecretRequest) (rpc.SecretResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout+2*time.Second)
	defer cancel()
	if !m.rpc.IsValid() {
		return rpc.SecretResponse{}, errNoAddress
	}
	resp, err := r.node.Send(ctx, m.rpc, req)
	if err == nil && resp.ID != m.id {
		return rpc.SecretResponse{}, fmt.Errorf("another node responds at %s", m.rpc)
	}
	return resp, err
}

// checkFeasible returns why the machines cannot change their secret, however long the caller waits.
func (r *rotation) checkFeasible() error {
	voters, stay := 0, 0
	for _, m := range r.machines {
		if m.voter {
			voters++
		}
		if r.isExcluded(m) {
			continue
		}
		if err := checkMachine(m.name, m.state, m.err); err != nil {
			return err
		}
		if m.voter {
			stay++
		}
	}
	if voters > 0 && stay <= voters/2 {
		return newError("secret-without", "the secret cannot change without "+strings.Join(r.names(r.isExcluded), ", "),
			fmt.Sprintf("only %d of %d voters would have the new secret, and writes need a quorum", stay, voters),
			"switch these machines on, and leave fewer out; if they are lost, take over or remove them first")
	}
	return nil
}

// checkMachine returns why a machine with that state cannot change its secret.
func checkMachine(name string, resp rpc.SecretResponse, err error) error {
	if err == nil && !resp.Paired {
		return errStaticSecret(name)
	}
	return nil
}

// errNotReady returns the error about the machines that are not ready.
func (r *rotation) errNotReady() error {
	var names, whys, flags []string
	for _, m := range r.machines {
		if r.isExcluded(m) || m.state.Ready {
			continue
		}
		why := "it responds, but cannot reach a quorum"
		switch {
		case errors.Is(m.err, rpc.ErrOtherSecret):
			why = "it already has a different secret"
		case m.err != nil:
			why = "it does not respond"
		case m.state.Ticket == "":
			why = "it is restarting"
		}
		word := m.name
		if len(r.names(func(o *machine) bool { return o.name == m.name })) > 1 {
			word = m.id
		}
		names, whys = append(names, m.name), append(whys, m.name+": "+why)
		if !m.self {
			flags = append(flags, problem.ShellQuote(word))
		}
	}
	p := problem.Problem{
		Code: "secret-waits",
		What: "the secret rotation needs " + strings.Join(names, ", "),
		Why:  strings.Join(whys, "; "),
		Do:   "see peer status, and change the secret again when all machines are running",
	}
	if len(flags) > 0 {
		p.Do = "switch on the machine that is off, and change the secret again; " +
			"or leave it out: peer secret change --without " + strings.Join(flags, " --without ") + "; it then needs a pairing code to join again"
	}
	return &problem.Error{Problem: p, Err: ErrSecretChange}
}

func errStaticSecret(who string) error {
	return newError("secret-in-files", who+" is not paired", "its secret comes from its configuration, which only you can change",
		"change the secret in three rounds with also_trust: see \"Rotate the secret\" in docs/operations.md")
}

func newError(code, what, why, do string) error {
	return &problem.Error{Problem: problem.Problem{Code: code, What: what, Why: why, Do: do}, Err: ErrSecretChange}
}

// OverRPC returns a Changer.Send that uses the cluster RPC.
func OverRPC(e *env.Env) func(context.Context, netip.AddrPort, rpc.SecretRequest) (rpc.SecretResponse, error) {
	return func(ctx context.Context, at netip.AddrPort, req rpc.SecretRequest) (rpc.SecretResponse, error) {
		if c := e.Cluster(); c != nil {
			return c.RPCClient.Secret(ctx, at, req)
		}
		return rpc.SecretResponse{}, errNoAddress
	}
}

var errNoAddress = errors.New("its address is unknown")
