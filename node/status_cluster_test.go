package node_test

import (
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/node/nodetest"
)

// Bootstrap events arrive in order, and a restarted node does not repeat them.
func TestEventsOfForming(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	c := nodetest.Cluster(t, 3)
	ctx := testContext(t, 20*time.Second)
	steps := []string{"started", "pledged", "member_started", "member", "ready"}
	read := func(n *node.Node) []string {
		var types []string
		led := false
		for e, err := range n.Events(ctx) {
			if err != nil {
				t.Fatalf("%s reported only %v", n.Status().Name, types)
			}
			if e.Text == "" || e.ID == "" || e.Time.IsZero() {
				t.Errorf("event %+v", e)
			}
			led = led || (e.Type == "leader_changed" && e.Name == n.Status().Leader)
			if slices.Contains(steps, e.Type) {
				types = append(types, e.Type)
			}
			if led && slices.Contains(types, "ready") {
				break
			}
		}
		return types
	}
	for _, n := range c.Nodes() {
		if got := read(n); !slices.Equal(got, steps) {
			t.Errorf("%s reported %v", n.Status().Name, got)
		}
	}
	if got := read(c.Restart(1)); !slices.Equal(got, []string{"started", "ready"}) {
		t.Errorf("after a restart: %v", got)
	}
}

// Status shows each member's raft, gossip and cluster RPC state before, during and after an outage.
func TestStatusOfMembers(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	c := nodetest.Cluster(t, 3)
	healthy := func(m node.MemberStatus, i int) bool {
		return m.Name == c.Config(i).Name && m.Role == "voter" && m.Gossip == "alive" && m.RPC == "ok" && m.Phase == "member" &&
			m.Address == c.Config(i).Join[i] && m.Version != "" && m.Quorate == node.QuorateVersion() &&
			m.PeerURL != "" && m.Since != nil && !m.Since.After(time.Now())
	}
	member := func(seen *node.Node, i int) node.MemberStatus {
		for _, m := range seen.Status().Members {
			if m.Name == c.Config(i).Name {
				return m
			}
		}
		return node.MemberStatus{}
	}
	for at, n := range c.Nodes() {
		eventually(t, "it shows all members as healthy", n, func() bool {
			s := n.Status()
			leaders, selves := 0, 0
			for _, m := range s.Members {
				if m.Leader {
					leaders++
				}
				if m.Self {
					selves++
				}
			}
			return len(s.Members) == 3 && leaders == 1 && selves == 1 && len(s.Problems) == 0 &&
				s.Certificates.Authority != "" && healthy(member(n, (at+1)%3), (at+1)%3)
		})
		if self := member(n, at); !self.Self || self.Role != "voter" || self.Phase != "member" ||
			self.Address != c.Config(at).Join[at] || self.Version == "" || self.Quorate != node.QuorateVersion() || self.Gossip != "" || self.RPC != "" {
			t.Errorf("%s shows itself as %+v", c.Config(at).Name, self)
		}
	}
	n := c.Node(0)
	away := 1
	if member(n, away).Leader { // without its leader the cluster has no quorum for a moment
		away = 2
	}
	// Gossip takes seconds to notice a killed node. A request for the status shows it at once.
	c.Kill(away)
	s, err := (node.Remote{Socket: n.Socket()}).Status(testContext(t, 10*time.Second))
	if err != nil {
		t.Fatal(err)
	}
	if !slices.ContainsFunc(s.Members, func(m node.MemberStatus) bool {
		return m.Name == c.Config(away).Name && m.Silent && m.State == "silent"
	}) {
		t.Errorf("one was killed: %+v", s.Members)
	}
	// Health, the problems and the page agree immediately.
	name := c.Config(away).Name
	if h := s.Health(); h.Well || h.Text != "needs attention" || len(h.Missing) != 1 || h.Missing[0].Name != name {
		t.Errorf("one was killed: %+v", h)
	}
	if len(s.Problems) != 1 || s.Problems[0].Code != "voter-missing" || s.Problems[0].What != "1 of 3 machines is unreachable: "+name {
		t.Errorf("one was killed: %+v", s.Problems)
	}
	server := httptest.NewServer(n.Handler())
	defer server.Close()
	resp, err := http.Get(server.URL)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	shown, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"<title>Needs attention", "<h2>1 of 3 machines is unreachable: " + name + "</h2>", "<code>peer status</code>"} {
		if !strings.Contains(string(shown), want) {
			t.Errorf("the page lacks %s:\n%s", want, shown)
		}
	}
	for e := range n.Events(t.Context(), node.EventOptions{Backlog: true}) {
		if e.Name == "voter-missing" {
			t.Errorf("it may be a restart, and is an event already: %+v", e)
		}
	}
	c.Restart(away)
	eventually(t, "it was started again", n, func() bool { return healthy(member(n, away), away) && n.Status().Quorum })
	c.Stop(away)
	eventually(t, "one has left", n, func() bool {
		m := member(n, away)
		return m.Role == "voter" && m.Gossip == "dead" && m.RPC != "ok" && m.RPC != "" && m.Since != nil
	})
	if s := n.Status(); s.Phase != node.Running {
		t.Errorf("two of three: %+v", s)
	}
	c.Restart(away)
	eventually(t, "it is back", n, func() bool { return healthy(member(n, away), away) && n.Status().Quorum })
}
