package nodetest

import (
	"fmt"
	"slices"

	"github.com/quorate/quorate/node"
)

// Readdress gives these machines other addresses, as a move to another network does; over
// loopback, that means other ports. Running nodes are killed first, all at the same moment.
// From then on the join list has the new addresses. In a [ClusterByName] the list stays the
// same, and the names resolve to the new addresses. Start the nodes with
// [Machines.Restart].
func (m *Machines) Readdress(which ...int) {
	m.t.Helper()
	var running []int
	for _, i := range which {
		if m.at(i).node != nil {
			running = append(running, i)
		}
	}
	m.Kill(running...)
	if m.dns != nil {
		for _, i := range which {
			m.all[i].cfg.Listen = m.dns.assign(fmt.Sprint("n", i+1))
		}
		return
	}
	blocks := freeBlocks(m.t, len(which))
	join := slices.Clone(m.join)
	for at, i := range which {
		x := m.all[i]
		if was := slices.Index(join, joinOf([]int{x.cfg.Ports.Gossip})[0]); was >= 0 {
			join[was] = joinOf(blocks[at : at+1])[0]
		}
		x.cfg.Ports = portsOf(blocks[at])
	}
	m.join = join
	for _, x := range m.all {
		x.cfg.Join = join
	}
}

// portsOf returns the ports of a node whose first port is block.
func portsOf(block int) *node.Ports {
	return &node.Ports{Gossip: block, RPC: block + 1, Raft: block + 2}
}
