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
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node/internal/env"
)

// A machine is one machine, as the caller of a change of the secret knows it.
type machine struct {
	id, name           string
	rpc                netip.AddrPort
	self, voter, leads bool

	answer bootstrap.SecretAnswer // its answer in the last call of look
	err    error                  // why it did not answer
}

// find adds the machines that need the new secret: members, other nodes that run, and served machines that are off.
// It never removes a machine, because a step on this node may restart gossip with an empty list.
func (c *change) find() {
	f := c.n.Facts()
	if f.Driver == nil {
		return // this node is restarting; look will report it as not ready
	}
	members := f.Members()
	note := func(id, name string) *machine {
		at := slices.IndexFunc(c.all, func(m *machine) bool { return m.id == id })
		if at < 0 {
			at, c.all = len(c.all), append(c.all, &machine{id: id})
		}
		c.all[at].name = cmp.Or(name, c.all[at].name, id)
		return c.all[at]
	}
	for _, s := range members {
		if s.Self || (s.Role != "" && s.ID != "") {
			m := note(s.ID, s.Name)
			m.self, m.leads = s.Self, s.Leader
			if s.Role != "" || f.Running { // after this node has taken a step, it has no role until its member runs again
				m.voter = s.Role == "voter"
			}
		}
	}
	for _, o := range f.Driver.Nodes {
		known := slices.ContainsFunc(c.all, func(m *machine) bool { return m.id == o.ID })
		replaced := o.Founder.Gossip == f.Own || slices.ContainsFunc(f.Driver.Nodes, func(x bootstrap.NodeStatus) bool { return x.Gossip && x.Founder.RPC == o.Founder.RPC })
		runs := (o.Gossip || o.RPC) && o.Phase != "left" && !o.Foreign
		if known || runs || (o.Phase == bootstrap.Served && !replaced) {
			m := note(o.ID, o.Name)
			m.rpc = cmp.Or(o.Founder.RPC, o.RPCAddr, m.rpc)
		}
	}
	// The leader's machine goes last, so that the leader changes only once in a round.
	slices.SortStableFunc(c.all, func(a, b *machine) int {
		return cmp.Or(compareBool(a.leads, b.leads), strings.Compare(a.name, b.name))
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

// leaveOut resolves ChangeSecretOptions.Without. It refuses an unknown name: after a typo, a stolen machine that
// still runs would get the new secret.
func (c *change) leaveOut(names []string) error {
	var former []bootstrap.NodeStatus
	if d := c.n.Facts().Driver; d != nil {
		former = d.Nodes
	}
	for _, name := range names {
		name = strings.TrimSpace(name)
		var ids []string
		for _, m := range c.all {
			if m.id == name || m.name == name {
				ids = append(ids, m.id)
			}
		}
		if len(ids) > 1 {
			return refused("secret-without", fmt.Sprintf("%d machines are named %q", len(ids), name), "their IDs are "+strings.Join(ids, ", "), "name the machine by its ID: peer status shows them")
		}
		for _, o := range former { // the machine may have been removed, and may return during the change
			if name != "" && (o.ID == name || o.Name == name) && !slices.ContainsFunc(c.all, func(m *machine) bool { return m.id == o.ID }) {
				ids = append(ids, o.ID)
			}
		}
		switch {
		case len(ids) == 0:
			return refused("secret-without", fmt.Sprintf("no machine is named %q", name), "the machines are "+strings.Join(c.names(func(*machine) bool { return true }), ", "), "correct the name: peer status shows them")
		case slices.Contains(ids, c.n.ID()):
			return refused("secret-without", "this machine cannot be left out", "it makes the new secret", "change the secret on another machine")
		}
		c.without = append(c.without, ids...)
	}
	return nil
}

func (c *change) leftOut(m *machine) bool { return slices.Contains(c.without, m.id) }

// names returns the sorted names of the machines for which fit returns true.
func (c *change) names(fit func(*machine) bool) []string {
	names := []string{}
	for _, m := range c.all {
		if fit(m) {
			names = append(names, m.name)
		}
	}
	slices.Sort(names)
	return names
}

// look asks all machines concurrently which secrets they have. A machine that is left out gets no request at
// all.
func (c *change) look(ctx context.Context) {
	c.find()
	var wg sync.WaitGroup
	for _, m := range c.all {
		switch {
		case m.self:
			wg.Go(func() { m.answer = c.n.Look(ctx) })
		case !c.leftOut(m):
			wg.Go(func() { m.answer, m.err = c.ask(ctx, m, bootstrap.SecretRequest{Step: secretLook}) })
		}
	}
	wg.Wait()
}

func (c *change) ask(ctx context.Context, m *machine, q bootstrap.SecretRequest) (bootstrap.SecretAnswer, error) {
	ctx, cancel := context.WithTimeout(ctx, secretReadyWait+2*time.Second)
	defer cancel()
	if !m.rpc.IsValid() {
		return bootstrap.SecretAnswer{}, errNoAddress
	}
	a, err := c.n.Ask(ctx, m.rpc, q)
	if err == nil && a.ID != m.id {
		return bootstrap.SecretAnswer{}, fmt.Errorf("another node responds at %s", m.rpc)
	}
	return a, err
}

// unfit returns why the machines cannot change their secret, however long the caller waits.
func (c *change) unfit() error {
	voters, stay := 0, 0
	for _, m := range c.all {
		if m.voter {
			voters++
		}
		if c.leftOut(m) {
			continue
		}
		if err := unfit(m.name, m.answer, m.err); err != nil {
			return err
		}
		if m.voter {
			stay++
		}
	}
	if voters > 0 && stay <= voters/2 {
		return refused("secret-without", "the secret cannot change without "+strings.Join(c.names(c.leftOut), ", "),
			fmt.Sprintf("only %d of %d voters would have the new secret, and writes need a quorum", stay, voters),
			"switch these machines on, and leave fewer out; if they are lost, take over or remove them first")
	}
	return nil
}

// unfit returns why a machine cannot change its secret, judged by its answer to a look.
func unfit(name string, a bootstrap.SecretAnswer, err error) error {
	switch {
	case errors.Is(err, bootstrap.ErrVersion):
		return refused("secret-old-build", name+" cannot change its secret", "its program is too old", "update "+name+" first")
	case err == nil && !a.Paired:
		return secretInFiles(name)
	}
	return nil
}

// missing returns the error about the machines that are not ready.
func (c *change) missing() error {
	var names, whys, flags []string
	for _, m := range c.all {
		if c.leftOut(m) || m.answer.Ready {
			continue
		}
		why := "it responds, but cannot reach a quorum"
		switch {
		case errors.Is(m.err, bootstrap.ErrOtherSecret):
			why = "it already has a different secret"
		case m.err != nil:
			why = "it does not respond"
		case m.answer.Ticket == "":
			why = "it is restarting"
		}
		word := m.name
		if len(c.names(func(o *machine) bool { return o.name == m.name })) > 1 {
			word = m.id
		}
		names, whys = append(names, m.name), append(whys, m.name+": "+why)
		if !m.self {
			flags = append(flags, problem.Word(word))
		}
	}
	p := problem.Problem{Code: "secret-waits", What: "the secret rotation needs " + strings.Join(names, ", "), Why: strings.Join(whys, "; "),
		Do: "see peer status, and change the secret again when all machines are running"}
	if len(flags) > 0 {
		p.Do = "switch on the machine that is off, and change the secret again; or leave it out: peer secret change --without " + strings.Join(flags, " --without ") + "; it then needs a pairing code to join again"
	}
	return &problem.Error{Problem: p, Err: ErrSecretChange}
}

func secretInFiles(who string) error {
	return refused("secret-in-files", who+" is not paired", "its secret comes from its configuration, which only you can change",
		"change the secret in three rounds with also_trust: see \"Change the secret\" in docs/operations.md")
}

func refused(code, what, why, do string) error {
	return &problem.Error{Problem: problem.Problem{Code: code, What: what, Why: why, Do: do}, Err: ErrSecretChange}
}

// OverRPC returns the Changer.Ask of a node, which uses the cluster RPC.
func OverRPC(e *env.Env) func(context.Context, netip.AddrPort, bootstrap.SecretRequest) (bootstrap.SecretAnswer, error) {
	return func(ctx context.Context, at netip.AddrPort, q bootstrap.SecretRequest) (bootstrap.SecretAnswer, error) {
		if c := e.Cluster(); c != nil {
			return c.Asker.Secret(ctx, at, q)
		}
		return bootstrap.SecretAnswer{}, errNoAddress
	}
}

var errNoAddress = errors.New("its address is unknown")
