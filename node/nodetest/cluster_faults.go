package nodetest

import (
	"errors"
	"sync"

	"github.com/quorate/quorate/node"
)

// Stop shuts node i down gracefully, if the program has not done so itself.
// Its data and its membership stay; see [Machines.Restart].
func (m *Machines) Stop(i int) {
	m.t.Helper()
	x := m.at(i)
	if err := m.Node(i).Close(); err != nil && !errors.Is(err, node.ErrClosed) {
		m.t.Errorf("close %s: %v", x.cfg.Name, err)
	}
	m.network.removeTap(i)
	x.node = nil
}

// Kill stops these nodes at the same moment, as kill -9 would. Nothing that they send reaches another node any more.
// They release no locks, so each stays held until its lease expires or its node restarts. They do not transfer
// leadership, and no longer write their lease lists. The other nodes see closed connections, as after the death of a
// process. To simulate a machine that stops responding, call [Machines.Isolate] first.
//
// Unlike after kill -9, the test's own goroutines continue: their contexts are cancelled, and their calls
// return errors. The sockets and the lock file are cleaned up as in a normal shutdown.
func (m *Machines) Kill(which ...int) {
	m.t.Helper()
	for _, i := range which {
		m.Node(i)
	}
	for _, i := range which {
		m.all[i].gate.Shut()
		m.network.setPartitioned(i, true)
	}
	var wg sync.WaitGroup
	for _, i := range which {
		wg.Go(m.all[i].hook.Kill)
	}
	wg.Wait()
	for _, i := range which {
		m.network.removeTap(i)
		m.all[i].node = nil
		m.applyIsolation(i)
	}
}

// Restart starts node i on its data, after Stop or Kill; a node that runs is
// stopped first. It does not wait for a quorum, since a node also starts
// without one: see [node.Node.Ready].
func (m *Machines) Restart(i int) *node.Node {
	m.t.Helper()
	if m.at(i).node != nil {
		m.Stop(i)
	}
	m.start(i)
	return m.Node(i)
}

// Isolate cuts node i off: raft, gossip and cluster RPC, in both directions. The
// node stays partitioned across Stop, Kill and Restart, until [Machines.Heal]. Gossip
// packets are lost. Connections are closed, and new ones fail at once; with a
// pulled cable they would hang. The unix sockets and calls in this process still
// work.
func (m *Machines) Isolate(i int) {
	m.t.Helper()
	m.at(i).isolated = true
	m.applyIsolation(i)
}

// Heal ends [Machines.Isolate].
func (m *Machines) Heal(i int) {
	m.t.Helper()
	m.at(i).isolated = false
	m.applyIsolation(i)
}

func (m *Machines) applyIsolation(i int) {
	x := m.all[i]
	if x.isolated {
		x.gate.Shut()
	} else {
		x.gate.Open()
	}
	m.network.setPartitioned(i, x.isolated)
}

// close closes all nodes. The leader goes last, or it would try to transfer leadership to a node that is stopping too.
func (m *Machines) close() {
	var last *machine
	var wg sync.WaitGroup
	end := func(i int, x *machine) {
		if err := x.node.Err(); err != nil {
			m.t.Errorf("%s stopped unexpectedly: %v", x.cfg.Name, err)
		}
		if err := x.node.Close(); err != nil && !errors.Is(err, node.ErrClosed) {
			m.t.Errorf("close %s: %v", x.cfg.Name, err)
		}
		m.network.removeTap(i)
	}
	for i, x := range m.all {
		switch {
		case x.node == nil:
		case last == nil && x.node.Status().Leader == x.id:
			last = x
			defer end(i, x)
		default:
			wg.Go(func() { end(i, x) })
		}
	}
	wg.Wait()
}
