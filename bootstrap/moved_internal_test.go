package bootstrap

import (
	"slices"
	"testing"

	"github.com/quorate/quorate/bootstrap/rules"
)

// If a member moves and returns before the member list is updated, raft is redirected to its original address.
func TestMovedAndBack(t *testing.T) {
	const listed, between = "https://10.0.0.2:4782", "https://10.0.0.9:4782"
	cluster, other := rules.Hash{1}, rules.NewState().ID
	m := &redirectRecorder{list: []rules.ListEntry{{ID: 2, Node: other, URL: listed}}}
	d := &Driver{state: rules.State{ID: rules.NewState().ID, TargetCluster: cluster}, running: true, cfg: DriverConfig{Member: m}}
	round := func(url string, want ...string) {
		t.Helper()
		m.urls = nil
		a := &rules.PeerStatus{ID: other, RunningID: 2, TargetCluster: cluster}
		a.Advertise.PeerURL = url
		d.redirectMoved([]rules.Observation{{ID: other, Status: a, Fresh: true}})
		if !slices.Equal(m.urls, want) {
			t.Errorf("it is at %s: raft was told %q, want %q", url, m.urls, want)
		}
	}
	round(listed)
	round(between, between)
	round(between, between) // etcd may have forgotten it
	round(listed, listed)
	round(listed)
	round(between, between)
	m.list[0].URL = between
	round(between)
}

// redirectRecorder records calls to Redirect.
type redirectRecorder struct {
	Member
	list []rules.ListEntry
	urls []string
}

func (m *redirectRecorder) Raft() rules.Raft { return rules.Raft{List: m.list} }

func (m *redirectRecorder) Redirect(_ rules.RaftID, url string) error {
	m.urls = append(m.urls, url)
	return nil
}
