package nodetest

var (
	ChosenSeeds = parseSeeds
	ReplayLine  = replayLine
	Sweep       = sweep
)

// Trace is what was done to v so far, in order.
func (v *VirtualNode) Trace() []string {
	v.mu.Lock()
	defer v.mu.Unlock()
	return append([]string(nil), v.trace...)
}

// CutRaft blocks or restores only the raft traffic of node i.
func (m *Machines) CutRaft(i int, off bool) { m.network.setPartitioned(i, off) }
