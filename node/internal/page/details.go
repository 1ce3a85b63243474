package page

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"slices"

	"github.com/quorate/quorate/internal/text"
	"github.com/quorate/quorate/internal/wiring"
	"github.com/quorate/quorate/node/internal/kinds"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/setting"
)

// A detailPage shows all of one object, of which the overview has only a short list. It leaves no row out.
type detailPage struct {
	param string // of the query; its value is the object's name
	kind  string // the plural of the kind that the handler must show
	read  func(ctx context.Context, c *recipes.Client, name string, v *view) (Section, error)
}

var detailPages = []detailPage{
	{"service", kinds.Services.Plural, readInstances},
	{"assignments", kinds.Services.Plural, readAssignments},
	{"lock", kinds.Locks.Plural, readLockClaims},
	{"semaphore", kinds.Semaphores.Plural, readSemaphoreClaims},
	{"election", kinds.Elections.Plural, readCandidates},
	{"topic", kinds.Topics.Plural, readSubscribers},
	{"setting", kinds.Settings.Plural, readSetting},
}

func detailURL(param, name string) string { return "?" + param + "=" + url.QueryEscape(name) }

func (p detailPage) readSection(ctx context.Context, c *recipes.Client, name string, v *view) Section {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	s, err := p.read(ctx, c, name, v)
	if err != nil {
		s.Trouble = err.Error()
	}
	return s
}

// machineCell names the machine of a node, as far as this node knows it.
func (n Node) machineCell(id string) Cell {
	if id == "" {
		return Cell{}
	}
	return Text(cmp.Or(n.Names[id], id))
}

func readLockClaims(ctx context.Context, c *recipes.Client, name string, v *view) (Section, error) {
	info, err := kinds.Locks.Get(ctx, c, name)
	return v.claimsSection("Lock "+name, "holds", info.Holders, info.Waiters), err
}

func readSemaphoreClaims(ctx context.Context, c *recipes.Client, name string, v *view) (Section, error) {
	info, err := kinds.Semaphores.Get(ctx, c, name)
	s := v.claimsSection("Semaphore "+name, "holds", info.Holders, info.Waiters)
	if err == nil && info.Limit > 0 {
		s.Summary.Text = fmt.Sprintf("Its limit is %d, of which %d are in use.", info.Limit, info.Used)
	}
	return s, err
}

func readCandidates(ctx context.Context, c *recipes.Client, name string, v *view) (Section, error) {
	info, err := kinds.Elections.Get(ctx, c, name)
	var leader []recipes.Contender
	candidates := info.Waiters
	if info.Leader != nil {
		leader, candidates = append(leader, info.Leader.Contender), slices.Concat([]recipes.Candidate{*info.Leader}, candidates)
	}
	s := v.claimsSection("Election "+name, "leads", leader, waitersOf(info))
	s.Heads = append(s.Heads, "Value", "Priority")
	for i, c := range candidates {
		s.Rows[i] = append(s.Rows[i], Text(c.Value), numberCell(c.Priority))
	}
	if info.Leader == nil && len(candidates) > 0 {
		s.Summary = Summary{"Nobody leads.", true}
	}
	return s, err
}

// claimsSection lists the holders, whose state is that verb, and then the waiters in their order.
func (v *view) claimsSection(title, verb string, holders, waiters []recipes.Contender) Section {
	s := Section{ID: "claims", Title: title, Heads: []string{"Owner", "State", "Machine", "Fence", "Requested"}}
	for i, c := range slices.Concat(holders, waiters) {
		state := Text(verb)
		if i >= len(holders) {
			state = Text("waits")
		}
		if c.Shared {
			state.More = []string{"to read"}
		} else if c.Weight > 1 {
			state.More = []string{fmt.Sprintf("%d units", c.Weight)}
		}
		s.Rows = append(s.Rows, []Cell{Text(owner(c)), state, v.machineCell(c.Node), fenceCell(c), Moment(c.Since, v.At)})
	}
	return s
}

func readSubscribers(ctx context.Context, c *recipes.Client, name string, v *view) (Section, error) {
	s := Section{ID: "subscribers", Title: "Topic " + name, Heads: []string{"Subscriber", "State"}}
	t, err := wiring.Of(c).ReadTopic(ctx, name) // Topic.Info needs a watch, which the page's client lacks
	if err != nil || t.Published == 0 && len(t.Subscribers) == 0 {
		return s, err
	}
	s.Summary.Text, s.Empty = fmt.Sprintf("Messages retained: %d, in %s.", t.Messages, text.SizeRoundedUp(int64(t.Bytes))), "It has no named subscriber."
	if newest := Moment(t.Newest, v.At); t.Messages > 0 && !t.Newest.IsZero() {
		s.Summary.Text += fmt.Sprintf(" The newest is from %s, %s.", newest.Main[0], newest.More[0])
	}
	for _, sub := range t.Subscribers {
		state, bad := describeSubscriber(sub, t)
		cell := Text(state).BadIf(bad)
		if sub.Failing != "" {
			cell.More = []string{fmt.Sprintf("failures: %d", sub.Failures), "message " + sub.Failing}
		}
		s.Rows = append(s.Rows, []Cell{Text(sub.Name, cmp.Or(sub.Owner, "nobody")), cell})
	}
	return s, err
}

// readSetting has the whole value, and every reader that lacks it.
func readSetting(ctx context.Context, c *recipes.Client, name string, v *view) (Section, error) {
	s := Section{ID: "setting", Title: "Setting " + name, Heads: []string{"Value", "Version", "Changed", "Applied"}}
	info, err := setting.Get(ctx, c, name)
	if err != nil || info.Number == 0 {
		return s, err
	}
	agents, err := newSource(ctx, c).settingReaders(ctx)
	applied, behind := appliedCell(info, agents)
	s.Rows = [][]Cell{{valueCell(info), versionCell(info), changedCell(info, v.At), applied.withLines(behind, len(behind), "")}}
	return s, err
}
