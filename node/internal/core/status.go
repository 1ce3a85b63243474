package core

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"time"

	"github.com/quorate/quorate/node/internal/address"
	"github.com/quorate/quorate/node/internal/diagnosis"
)

// Status returns the node's state. It never blocks and does no I/O.
func (n *Core) Status() diagnosis.Status { return n.StatusOf(n.Facts()) }

// StatusOf returns the status that has these facts.
func (n *Core) StatusOf(f diagnosis.Facts) diagnosis.Status {
	s := f.Status()
	n.Files.stand(s.Members)
	return s
}

// Facts gathers the facts without blocking.
func (n *Core) Facts() diagnosis.Facts {
	s := n.Setup()
	f := diagnosis.Facts{ID: s.ID, Name: n.cfg.Name, Client: n.cfg.Client, Paired: s.Paired, Phase: n.Phase(), Now: time.Now(), Socket: n.Sockets.Etcd, Dead: n.Err(), ProxyFor: http.ProxyFromEnvironment}
	if m := n.Member(); m != nil {
		f.Member, f.List, f.Running, f.Rigid = m.Status(), m.Members(), true, !m.CanRedirect()
		f.Load, f.Slow, f.Voted = m.Load(), m.Slow(), m.Voted()
	}
	f.Majority, _ = n.Router.Majority()
	f.Unfit, f.Refusals = n.Runner.unfitness(), n.Router.Refusals()
	if f.Phase == diagnosis.Running && n.Restarting() {
		f.Phase = diagnosis.Starting
	}
	if c := n.Cluster(); f.Phase != diagnosis.Starting && c != nil {
		d := c.Driver.Status()
		f.Driver, f.Own = &d, c.Own.Gossip
		if n.Runner.Served() || d.Guest {
			f.Served = c.Route.Facts()
		}
		if c.Gossip != nil {
			f.Peers = c.Gossip.Peers()
		}
	}
	if f.Phase == diagnosis.Running && f.Driver != nil {
		f.Phase = diagnosis.PhaseOf(f.Driver, f.Served.By.IsValid())
	}
	f.TTL, f.LeastTTL = n.cfg.TTL, diagnosis.LeastTTL(s.Config.Timing.Tick, s.Config.Timing.Election)
	f.Address, f.Hung = n.address.Problem(), n.cfg.Meter.Hangs()
	f.Alerts = n.cfg.Meter.Alerts()
	n.monitor.addTo(&f)
	n.overload.Confirm(&f)
	f.Largest = n.usage.Largest()
	if ps := n.own.problems.Load(); ps != nil {
		f.Urgent = slices.Clone(*ps)
	}
	for _, problems := range n.parts.Urgent {
		f.Urgent = append(f.Urgent, problems()...)
	}
	for _, problems := range n.parts.Minor {
		f.Minor = append(f.Minor, problems()...)
	}
	if c := n.Identity.Current(); c != nil {
		f.CertEnd, f.OwnTLS, f.Keys = c.End, c.Keys == nil, n.Identity.Secrets()
		f.Minor = append(f.Minor, c.Problems...)
	}
	return f
}

// missing names the missing nodes, for errors about quorum.
func (n *Core) missing() string { return n.Facts().Missing() }

// Machines returns on how many machines the cluster runs, as far as this node knows. Until the node
// has reached the others, it counts the machines in Join.
func (n *Core) Machines() int {
	s := n.Setup()
	list, _ := s.Config.JoinList() // Start has checked the list
	listed := diagnosis.HostsIn(list.Texts())
	if len(s.Config.Join) > 0 && list.Machines() == 0 && !s.Paired {
		listed = s.Config.Voters
	}
	return max(diagnosis.Machines(n.Status().Members), listed)
}

// A status over the control socket must be current. The driver asks the other nodes only every
// few seconds, and gossip takes as long to notice a failure. Without asking again, the status
// would show a node that was just killed as running.
const (
	refreshAfter = 250 * time.Millisecond  // answers up to this age are still used
	refreshWait  = 1250 * time.Millisecond // one request may take a second
)

// Refresh asks the other members for their state and their problems, and waits up to refreshWait for the answers.
func (n *Core) Refresh(ctx context.Context) {
	c := n.Cluster()
	if n.Phase() != diagnosis.Running || c == nil || n.Restarting() {
		return
	}
	n.Router.Refresh()
	if s := c.Driver.Status(); !n.cfg.Client && (!s.State.Member || !s.Running) {
		return // while joining, the driver keeps its own schedule
	}
	ctx, cancel := context.WithTimeout(ctx, refreshWait)
	defer cancel()
	n.AskOthers(ctx, time.Now().Add(-refreshAfter), refreshWait)
	n.awaitPages(ctx)
}

// Address returns the IP address that this node advertises now.
func (n *Core) Address(context.Context) (string, error) {
	s := n.Setup()
	switch {
	case s.Cluster != nil && s.Cluster.Own.Gossip.Addr().IsValid():
		return s.Cluster.Own.Gossip.Addr().String(), nil
	case len(s.Config.Join) == 0 && !s.Paired:
		return address.Loopback, nil
	}
	return "", errors.New("it advertises none, since it is a client, or is restarting")
}

// Advertised returns the names of this node and of the others that run, by the IP addresses that they advertise. It
// asks no other machine. A silent node is left out, because its address may have been given away.
func (n *Core) Advertised(context.Context) (map[string]string, error) {
	c := n.Cluster()
	if c == nil {
		return nil, nil
	}
	names := map[string]string{}
	for _, other := range c.Driver.Status().Nodes {
		runs := other.Gossip || other.RPC
		if runs && other.Founder.Gossip.IsValid() {
			names[other.Founder.Gossip.Addr().String()] = other.Name
		}
	}
	if c.Own.Gossip.IsValid() {
		names[c.Own.Gossip.Addr().String()] = n.cfg.Name
	}
	return names, nil
}

// ownFault names what keeps this process itself from getting answers, for errors.
func (n *Core) ownFault() string {
	m := n.Member()
	return n.Facts().OwnFault(m != nil && m.HeldUp())
}
