package node

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/internal/kinds"
	"github.com/quorate/quorate/internal/page"
)

// eventsShown is how many events the page shows.
const eventsShown = 30

// routePage adds the HTML status page. The page's script also reads /v1/events.
func (n *Node) routePage(mux *http.ServeMux, shown []kinds.Kind) {
	mux.Handle("GET /{$}", page.Handler(n.onPage, n.memberClient, shown))
}

// onPage returns this node as the page shows it.
func (n *Node) onPage(ctx context.Context) page.Node {
	n.askAnew(ctx)
	s, now := n.Status(), time.Now()
	p := page.Node{
		Name: s.Name, Cluster: s.Cluster, Problems: s.Problems,
		Members: page.Section{ID: "members", Title: "Members", Heads: []string{"Name", "State", "Role", "Safe to stop", "Address"}},
	}
	p.Verdict, p.Well, p.Outdated = verdict(s)
	for _, m := range s.Members {
		p.Members.Rows = append(p.Members.Rows, memberCells(m, now))
	}
	p.Events, p.LastEvent = n.eventsOnPage(now)
	return p
}

// verdict returns the node's health in the page's words. silent says that the cluster exists, but
// too few members answer.
func verdict(s Status) (text string, well, silent bool) {
	h := s.Health()
	switch {
	case s.Phase == Stopped:
		return "Stopped", false, true
	case h.Text == "no quorum" || s.Phase == Running && h.Doubt:
		return "No majority", false, true
	case s.Phase != Running && s.Phase != Blocked:
		return "Not in a cluster yet", false, false
	}
	return strings.ToUpper(h.Text[:1]) + h.Text[1:], h.Well, false
}

func memberCells(m MemberStatus, now time.Time) []page.Cell {
	name, state := page.Text(called(m), m.ID), page.Text(m.State).BadIf(m.Silent)
	if m.Self {
		name.More = append(name.More, "this node")
	}
	if m.Gossip == "dead" && m.Since != nil {
		gone := page.Moment(*m.Since, now)
		state.More = []string{"gone since " + gone.Main[0], gone.More[0]}
	}
	role, off := m.Role, page.Text("yes")
	switch {
	case role == "" && m.Phase == bootstrap.Served:
		role = "served"
	case role == "":
		role = "not a member yet"
	}
	if !m.SafeToStop {
		off = page.Text("no", m.Needed)
	}
	at := m.Address
	if at == "" {
		at = m.PeerURL
	}
	return []page.Cell{name, state, page.Text(role), off, page.Text(at)}
}

// eventsOnPage returns the last events, newest first. It leaves out lock and release
// events, which would push out all others.
func (n *Node) eventsOnPage(now time.Time) (s page.Section, last string) {
	s = page.Section{ID: "events", Title: "Last events", Heads: []string{"Time", "What", "Details"}, Folded: true}
	var shown []Event
	for e := range n.events.stream(context.Background(), EventOptions{Backlog: true}) {
		if last = e.ID; n.events.ringOf(e) != &n.events.often {
			shown = append(shown, e)
		}
	}
	slices.Reverse(shown)
	for _, e := range shown[:min(len(shown), eventsShown)] {
		text := page.Text(e.Text)
		if e.problem != nil { // the advice is shown above while the problem lasts
			text = page.Text(e.problem.What, e.problem.Why)
		}
		if e.Name != "" && !strings.Contains(e.Text, e.Name) {
			text.More = append(text.More, e.Name)
		}
		if e.Fence != 0 {
			text.More = append(text.More, fmt.Sprintf("fence %d", e.Fence))
		}
		s.Rows = append(s.Rows, []page.Cell{{Main: page.Moment(e.Time, now).Main}, page.Fixed(e.Type), text})
	}
	return s, last
}

// memberClient returns the client of the member that serves this node, or nil while there is none.
func (n *Node) memberClient() *clientv3.Client {
	if m, _ := n.runner.current(); m == nil && !n.runner.guest() {
		return nil
	}
	return n.Etcd()
}
