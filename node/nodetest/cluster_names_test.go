package nodetest_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/node/nodetest"
)

// awaitAllSettled waits until all nodes that run have their final role.
func awaitAllSettled(t *testing.T, m *nodetest.Machines) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	for _, n := range m.Nodes() {
		if err := n.Settled(ctx); err != nil {
			t.Fatalf("%v%v", err, m)
		}
	}
}

// awaitVoters waits until node i has these voters on its member list, each at the address that it has now.
func awaitVoters(t *testing.T, m *nodetest.Machines, i int, voters ...int) {
	t.Helper()
	for end := time.Now().Add(2 * time.Minute); ; time.Sleep(20 * time.Millisecond) {
		right, all := 0, 0
		members := m.Node(i).Status().Members
		for _, x := range members {
			if x.Role != "voter" {
				continue
			}
			all++
			for _, v := range voters {
				c := m.Config(v)
				if x.ID == m.Node(v).Status().ID && strings.Contains(strings.Replace(x.PeerURL, "]", "", 1), c.Listen+":") {
					right++
				}
			}
		}
		if right == len(voters) && all == right {
			return
		}
		if time.Now().After(end) {
			t.Fatalf("the voters are not %v: %+v%v", voters, members, m)
		}
	}
}

// Machines that are known by name exchange their addresses, all move, restart without DNS, and lose a disk.
func TestClusterByName(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	m := nodetest.ClusterByName(t, 3)
	job := m.Add(node.Config{Client: true}) // which finds the members by their names too
	awaitAllSettled(t, m)
	m.Kill(0, 1)
	m.Exchange(0, 1)
	restart(m, 0, 1)
	awaitVoters(t, m, 2, 0, 1, 2)

	m.Wipe(2) // its successor reads a list on which an address has its other spelling
	m.Readdress(2)
	m.Restart(2)
	awaitVoters(t, m, 2, 0, 1, 2)
	awaitAllSettled(t, m)

	m.Readdress(0, 1, 2)
	restart(m, 0, 1, 2)
	awaitVoters(t, m, 0, 0, 1, 2)
	awaitVoters(t, m, 1, 0, 1, 2)
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	if _, err := m.Node(job).Etcd().Get(ctx, "k"); err != nil {
		t.Fatalf("the client after the move: %v%v", err, m)
	}
	m.Stop(job)

	m.Kill(0, 1, 2)
	m.SilenceDNS(true)
	restart(m, 0, 1, 2)
	awaitAllSettled(t, m)
}

// A node with LeaveOnClose is no voter once it is closed, and one again after its next start.
func TestLeaveOnClose(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	m := nodetest.ClusterByName(t, 3)
	m.Configure(2, func(c *node.Config) { c.LeaveOnClose = true })
	m.Kill(2)
	m.Restart(2)
	awaitAllSettled(t, m)
	if err := m.Node(2).Close(); err != nil {
		t.Fatal(err)
	}
	awaitVoters(t, m, 0, 0, 1)
	m.Configure(2, func(c *node.Config) { c.LeaveOnClose = false })
	m.Restart(2)
	awaitVoters(t, m, 0, 0, 1, 2)
}

func restart(m *nodetest.Machines, which ...int) {
	for _, i := range which {
		m.Restart(i)
	}
}
