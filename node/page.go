package node

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/kinds"
	"github.com/quorate/quorate/kinds/page"
	"github.com/quorate/quorate/node/internal/events"
)

// eventsShown is how many events the page shows.
const eventsShown = 50

// routePage adds the HTML status page. The page's script also reads /v1/events.
func (n control) routePage(mux *http.ServeMux, shown []kinds.Kind) {
	mux.Handle("GET /{$}", page.Handler(n.onPage, n.memberClient, shown))
}

// onPage returns this node as the page shows it.
func (n control) onPage(ctx context.Context) page.Node {
	n.core.Refresh(ctx)
	f := n.core.Facts()
	s, now := n.statusOf(f), f.Now
	p := page.Node{
		Command: n.core.Config().Command,
		Name:    s.Name, Cluster: s.Cluster, Problems: s.Problems, Healed: s.Healed, AlsoOn: map[Problem]string{},
		Members: page.Section{ID: "members", Title: "Members", Heads: []string{"Name", "State", "Role", "Safe to stop", "Address"}},
	}
	p.Verdict, p.Well, p.Outdated = verdict(s)
	for _, site := range s.SiteProblems() {
		if site.Here {
			p.AlsoOn[site.Problem] = site.Where()
		} else {
			p.Elsewhere = append(p.Elsewhere, page.Elsewhere{Problem: site.Problem, Where: site.Where()})
		}
	}
	others := map[string]MachineProblems{}
	for _, m := range s.Others {
		others[m.ID] = m
		if m.Healed != nil {
			p.HealedElsewhere = append(p.HealedElsewhere, page.Healing{Machine: m.Name, At: *m.Healed})
		}
	}
	for _, m := range s.Members {
		p.Members.Rows = append(p.Members.Rows, memberCells(m, others[m.ID], f.SilentFor(m.ID), now))
	}
	p.Events, p.LastEvent = n.eventsOnPage(now)
	return p
}

// verdict returns the site's health in the page's words. silent says that the cluster exists, but
// too few members answer.
func verdict(s Status) (text string, well, silent bool) {
	h := s.Health()
	switch {
	case s.Phase == Stopped:
		return "Stopped", false, true
	case h.Text == "no quorum" || s.Phase == Running && h.Doubt:
		return "No quorum", false, true
	case s.Phase != Running && s.Phase != Blocked:
		return "Not in a cluster yet", false, false
	}
	return strings.ToUpper(h.Text[:1]) + h.Text[1:], h.Text == "in order", false
}

// memberCells returns the row of a member, which has not answered this node for the time silent.
func memberCells(m MemberStatus, its MachineProblems, silent time.Duration, now time.Time) []page.Cell {
	name, state := page.Text(cmp.Or(m.Name, m.ID), m.ID), page.Text(m.State).BadIf(m.Silent)
	if m.Self {
		name.More = append(name.More, "this node")
	}
	if m.Gossip == "dead" && m.Since != nil {
		// Behind a firewall that drops one direction, gossip finds a machine and loses it again and again.
		gone := page.Moment(now.Add(-max(now.Sub(*m.Since), silent)), now)
		state.More = []string{"unreachable since " + gone.Main[0], gone.More[0]}
	}
	switch n := len(its.Problems) + its.More; {
	case n == 1:
		state.More = append(state.More, "1 problem")
	case n > 1:
		state.More = append(state.More, fmt.Sprintf("%d problems", n))
	case its.ID != "" && !its.Known && !m.Silent:
		state.More = append(state.More, "problems unknown")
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

// eventsOnPage returns the end of the journal, newest first, and the ID of the newest event of all.
func (n control) eventsOnPage(now time.Time) (s page.Section, last string) {
	s = page.Section{ID: "events", Title: "Journal", Heads: []string{"Time", "What", "Details"}, Folded: true}
	for e := range n.core.Events.Stream(context.Background(), events.Options{Backlog: true}) {
		last = e.ID
	}
	shown := n.core.Journal.Recent()
	slices.Reverse(shown)
	command := n.core.Config().Command
	for _, e := range shown[:min(len(shown), eventsShown)] {
		text := page.Text(problem.TextFor(command, e.Text))
		if e.Problem != nil { // the advice is shown above while the problem lasts
			text = page.Text(e.Problem.What, problem.TextFor(command, e.Problem.Why))
		}
		if e.Name != "" && !strings.Contains(e.Text, e.Name) {
			text.More = append(text.More, e.Name)
		}
		if !strings.HasSuffix(e.Text, e.Error) {
			text.More = append(text.More, problem.TextFor(command, e.Error))
		}
		if e.By != "" {
			text.More = append(text.More, "by "+e.By)
		}
		if e.Fence != 0 {
			text.More = append(text.More, fmt.Sprintf("fence %d", e.Fence))
		}
		s.Rows = append(s.Rows, []page.Cell{{Main: page.Moment(e.Time, now).Main}, page.Fixed(e.Type).BadIf(events.IsFailure(e.Type, e.Text)), text})
	}
	return s, last
}

// memberClient returns the client of the member that serves this node, or nil while there is none.
func (n control) memberClient() *clientv3.Client {
	if m := n.core.Member(); m == nil && !n.core.Runner.Served() {
		return nil
	}
	return n.Etcd()
}
