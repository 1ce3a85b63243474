package command

import "testing"

// A pending restart fails when all nodes are being stopped.
func TestRestartWhileStopping(t *testing.T) {
	restart, kill := make(chan error, 1), make(chan error, 1)
	f := &fleet{nodes: []*devNode{
		{name: "n1", state: "stopping", exitState: "killed", restart: true, waiters: []chan error{restart}},
		{name: "n2", state: "stopping", exitState: "killed", waiters: []chan error{kill}},
	}}
	f.stopAll()
	for _, n := range f.nodes {
		f.handleExit(exitResult{n: n})
	}
	if err := <-restart; err == nil {
		t.Error("a node that was stopped is said to have been restarted")
	}
	if err := <-kill; err != nil {
		t.Errorf("the node has ended, but: %v", err)
	}
}
