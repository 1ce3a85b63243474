package apps

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/quorate/quorate/embed/memberdir"
	"github.com/quorate/quorate/embed/tenant"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/problem/field"
	"github.com/quorate/quorate/node/internal/datadir"
	"github.com/quorate/quorate/node/internal/env"
)

// portCloseDelay is how long the gate holds calls before the ports are closed, so that clients move to other nodes.
// A cluster whose machines start together forms sooner, and breaks no connection.
const portCloseDelay = 4 * time.Second

// hasJoinList reports whether a join list is configured. Paired machines get their data from one inviter instead.
func (m *Manager) hasJoinList() bool { return len(m.Config().Join) > 0 && !m.Setup().Paired }

// BeginRestored prepares the first start on data that was restored or imported. No member may be running.
func (m *Manager) BeginRestored() error {
	dir := memberdir.Dir{Data: m.Dir.Member(), Log: m.Dir.WAL}
	name, restored := dir.Restored()
	if !restored {
		return nil
	}
	if name != "" && !slices.ContainsFunc(m.all, func(a *app) bool { return a.Name == name }) {
		return env.RefuseConfig("the data was imported as application "+name+", and "+field.Apps+" does not have it", "clients would see an empty store",
			"add it to "+field.Apps+"; or, to import again under another name: peer reset --data-dir "+problem.ShellQuote(m.Dir.Path))
	}
	key := ""
	if m.hasJoinList() {
		key = tenant.GateKey
	}
	if err := dir.ForgetRestored(key); err != nil {
		return datadir.Refuse("the restored data in "+m.Dir.Path+" cannot be prepared", err.Error(), m.Dir.Advice(err), err)
	}
	return nil
}

// startGate starts the gate of a node whose cluster may have begun with restored data. A node without
// applications takes part too if it may be the one with that data, since it may be the only one that sees the majority.
func (m *Manager) startGate() {
	if !m.hasJoinList() || (len(m.all) == 0 && !m.Config().StartAlone) {
		return
	}
	m.gate = tenant.NewGate(m.Etcd().ActiveConnection())
	m.work.Go(func() {
		defer m.setGathering(false)
		m.gate.Run(m.ctx, func() (majority, leads bool) {
			m.setGathering(true)
			have, want := m.joinProgress()
			if member := m.Member(); member != nil {
				s := member.Status()
				leads = s.Leader == s.ID
			}
			return have > 0 && have >= want, leads
		})
	})
}

func (m *Manager) setGathering(waits bool) {
	if c := m.Cluster(); c != nil && c.Member != nil {
		c.Member.SetGathering(waits)
	}
}

// joinProgress returns how many machines of the join list have joined, and how many are a majority.
func (m *Manager) joinProgress() (have, want int) {
	if c := m.Cluster(); c != nil && c.Driver != nil {
		s := c.Driver.Status()
		return s.Gathered, s.Majority
	}
	return 0, 0
}

// gateProblem returns a problem once the gate has been closed for portCloseDelay.
func (a *app) gateProblem() *problem.Problem {
	if shut, lasts := a.mgr.gate.Shut(); !shut || lasts < portCloseDelay {
		return nil
	}
	why := `the data was imported or restored, and a majority of the machines in "join" must share it first; otherwise several stores could take writes`
	if have, want := a.mgr.joinProgress(); have > 0 {
		why += fmt.Sprintf(" (%d of %d have joined)", have, want)
	}
	return &problem.Problem{
		Code: "app-waits",
		What: "application " + a.Name + " is not served yet",
		Why:  why,
		Do:   "start the other machines, without data of their own; if they are permanently gone, take them out of join and restart this node",
	}
}

// ready is Probe, for the callers of the application.
func (a *app) ready(ctx context.Context) error {
	if shut, _ := a.mgr.gate.Shut(); shut {
		return errors.New("too few machines have joined the restored data")
	}
	if a.namespace.Import() != tenant.ImportThere {
		return errors.New("the cluster does not have the imported data")
	}
	return a.mgr.Probe(ctx)
}
