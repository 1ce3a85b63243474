package rules_test

import (
	"encoding/json"
	"os"
	"strings"
	"testing"

	"github.com/quorate/quorate/bootstrap/rules"
)

// Other builds read the wire format, so no field may change its name or meaning.
func TestPeerStatusGolden(t *testing.T) {
	r := goldenRoster()
	s := rules.Apply(rules.State{ID: "00c0ffee12345678"}, rules.Plan{Kind: rules.Pledge, Roster: &r})
	s.Starts = 7
	s.Boot = "b7"
	s.Started = true
	s.Member = true
	s.TargetCluster = r.Hash()
	s.RaftID = 0x10000030390
	s.Born = "https://10.0.0.1:4782"
	a := rules.NewPeerStatus(s, rules.Own{Cluster: "acme", Voters: 3, Name: "n1", Version: "1", Advertise: founder(s.ID, "10.0.0.1")})
	a.RunningID = s.RaftID
	a.Leader = s.RaftID
	a.Term = 7
	a.Applied = 48213
	a.List = []rules.ListEntry{{ID: s.RaftID, Node: s.ID, URL: "https://10.0.0.1:4782", UpToDate: true},
		{ID: 0x8e9e05c52164694d, Node: "bbbbbbbbbbbbbbbb", URL: "https://10.0.0.2:4782", Learner: true, Silent: 3, Late: 4}}
	b, err := json.MarshalIndent(a, "", "  ")
	if err != nil {
		t.Fatal(err)
	}
	const file = "testdata/answer-v1.json"
	if *update {
		if err := os.WriteFile(file, append(b, '\n'), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if string(b)+"\n" != string(want) {
		t.Errorf("answer = %s\nwant %s", b, want)
	}
	if _, err := rules.ParsePeerStatus(want); err != nil {
		t.Error(err)
	}
}

// Older builds must understand a joining node's answer. They reject Started without a roster, start when another
// founder has, and form a second cluster unless they get evidence of the first.
func TestPeerStatusForOlderBuilds(t *testing.T) {
	r := goldenRoster()
	founding := rules.Apply(rules.State{ID: "00c0ffee12345678"}, rules.Plan{Kind: rules.Pledge, Roster: &r})
	own := rules.Own{Cluster: "acme", Voters: 3, Advertise: founder(founding.ID, "10.0.0.1")}
	cluster := rules.HashSeeds([]string{"another"})
	enter := rules.Plan{Kind: rules.Enter, ID: 5}
	for _, tt := range []struct {
		name             string
		s                rules.State
		started, applies bool
		proof            bool
	}{
		{"a new node", rules.State{ID: founding.ID}, false, false, false},
		{"it wants in", rules.Apply(rules.State{ID: founding.ID}, rules.Plan{Kind: rules.Join, TargetCluster: cluster}), false, true, true},
		{"it was let in", rules.Apply(rules.State{ID: founding.ID, TargetCluster: cluster}, enter), false, false, true},
		{"a founder that never started", rules.Apply(founding, rules.Plan{Kind: rules.Join, TargetCluster: cluster}), false, true, true},
		{"and was let in", rules.Apply(rules.Apply(founding, rules.Plan{Kind: rules.Join, TargetCluster: cluster}), enter), false, false, true},
		{"a founder that was removed", rules.Apply(rules.Apply(founding, rules.Plan{Kind: rules.Start}), rules.Plan{Kind: rules.Expel}), false, true, true},
	} {
		tt.s.Boot = "b"
		b, err := json.Marshal(rules.NewPeerStatus(tt.s, own))
		if err != nil {
			t.Fatal(err)
		}
		a, err := rules.ParsePeerStatus(b)
		if err != nil {
			t.Errorf("%s: %v", tt.name, err)
		}
		if a.Started != tt.started || a.Applies != tt.applies || (a.Proof != nil) != tt.proof {
			t.Errorf("%s: started %v, applies %v, evidence %v", tt.name, a.Started, a.Applies, a.Proof)
		}
		if strings.Contains(tt.name, "removed") && (a.Pledge == nil || len(a.Aborted) > 0) {
			t.Errorf("%s: it says that its roster never became a cluster", tt.name)
		}
	}
}
