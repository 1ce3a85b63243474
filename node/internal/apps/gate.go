package apps

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/quorate/quorate/embed/appwall"
	"github.com/quorate/quorate/embed/memberdir"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node/internal/datadir"
	"github.com/quorate/quorate/node/internal/env"
)

// shutAfter is how long the gate holds calls before the ports are closed, so that clients move to other nodes.
// A cluster whose machines start together gathers sooner, and breaks no connection.
const shutAfter = 4 * time.Second

// listed reports whether the node has a join list of its own. Paired machines get their data from one inviter.
func (n *Apps) listed() bool { return len(n.Config().Join) > 0 && !n.Setup().Paired }

// BeginRestored prepares the first start on data that was restored or imported. No member may be running.
func (n *Apps) BeginRestored() error {
	dir := memberdir.Dir{Data: n.Dir.Member(), Log: n.Dir.WAL}
	name, restored := dir.Restored()
	if !restored {
		return nil
	}
	if name != "" && !slices.ContainsFunc(n.all, func(a *app) bool { return a.Name == name }) {
		return env.RefuseConfig("the data was imported as application "+name+", and Apps does not have it", "clients would see an empty store",
			"add it to Apps; or, to import again under another name: peer reset --data-dir "+problem.Word(n.Dir.Path))
	}
	key := ""
	if n.listed() {
		key = appwall.GateKey
	}
	if err := dir.ForgetRestored(key); err != nil {
		return datadir.Refuse("the restored data in "+n.Dir.Path+" cannot be prepared", err.Error(), n.Dir.Advice(err), err)
	}
	return nil
}

// startGate starts the gate of a node whose cluster may have begun with restored data. A node without
// applications takes part too if it may be the one with that data, since it may be the only one that sees the majority.
func (n *Apps) startGate() {
	if !n.listed() || (len(n.all) == 0 && !n.Config().StartAlone) {
		return
	}
	n.gate = appwall.NewGate(n.Etcd().ActiveConnection())
	n.work.Go(func() {
		n.gate.Run(n.serving, func() (majority, leads bool) {
			have, want := n.gathered()
			if m := n.Member(); m != nil {
				s := m.Status()
				leads = s.Leader == s.ID
			}
			return have > 0 && have >= want, leads
		})
	})
}

// gathered returns how many machines of the join list this node sees in its cluster, and how many are a majority.
func (n *Apps) gathered() (have, want int) {
	if c := n.Cluster(); c != nil && c.Driver != nil {
		s := c.Driver.Status()
		return s.Gathered, s.Majority
	}
	return 0, 0
}

// waits returns a problem if the gate has been shut for a while.
func (s *app) waits() *problem.Problem {
	if shut, lasts := s.n.gate.Shut(); !shut || lasts < shutAfter {
		return nil
	}
	why := "the data was imported or restored, and a majority of the machines in join must share it first; otherwise several stores could take writes"
	if have, want := s.n.gathered(); have > 0 {
		why += fmt.Sprintf(" (%d of %d have joined)", have, want)
	}
	return &problem.Problem{Code: "app-waits", What: "application " + s.Name + " is not served yet", Why: why,
		Do: "start the other machines, without data of their own; if they are permanently gone, take them out of join and restart this node"}
}

// ready is Probe, for the callers of the application.
func (s *app) ready(ctx context.Context) error {
	if shut, _ := s.n.gate.Shut(); shut {
		return errors.New("too few machines have joined the restored data")
	}
	if s.namespace.Import() != appwall.ImportThere {
		return errors.New("the cluster does not have the imported data")
	}
	return s.n.Probe(ctx)
}
