package page

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/quorate/quorate/internal/settingform"
	"github.com/quorate/quorate/internal/text"
	"github.com/quorate/quorate/node/internal/kinds"
	"github.com/quorate/quorate/node/internal/mask"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/setting"
)

// readTimeout bounds each list, so that a huge one does not hide the others.
const readTimeout = 2 * time.Second

// A layout is how the page shows a kind.
type layout struct {
	heads []string
	fill  func(context.Context, *source, Section, time.Time) (Section, error)
}

// layouts are by the plural of their kind. A kind without an entry gets a column for each field.
var layouts = map[string]layout{
	"elections":  {[]string{"Name", "Leader", "Fence", "Requested", "Waiting"}, fillElections},
	"locks":      {[]string{"Name", "Holder", "Fence", "Requested", "Waiting"}, fillLocks},
	"semaphores": {[]string{"Name", "Used", "Holders", "Waiting"}, fillSemaphores},
	"queues":     {[]string{"Name", "Ready", "Delayed", "Taken", "Dead letters", "Consumers"}, fillQueues},
	"topics":     {[]string{"Name", "Messages", "Size", "Newest", "Subscribers"}, fillTopics},
	"services":   {[]string{"Name", "Serving", "Instances", "Shared work"}, fillServices},
	"settings":   {[]string{"Name", "Value", "Version", "Changed", "Applied"}, fillSettings},
	"files":      {[]string{"Name", "Version", "Size", "Put", "On machines"}, fillFiles},
	"schedules":  {[]string{"Name", "Last run", "Result", "By", "Next"}, fillSchedules},
}

// readSections reads a section for each kind.
func readSections(ctx context.Context, client *recipes.Client, shown []kinds.Kind, now time.Time, hide mask.Mask) []Section {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	c := newSource(ctx, client)
	c.hide = hide
	all := make([]Section, len(shown))
	var wg sync.WaitGroup
	for i, k := range shown {
		l, ok := layouts[k.Plural]
		if !ok {
			l = defaultLayout(k)
		}
		wg.Go(func() {
			s, err := l.fill(ctx, c, Section{ID: k.Plural, Title: k.Title(), Heads: l.heads}, now)
			if err != nil {
				s.Trouble = err.Error()
			}
			all[i] = s
		})
	}
	wg.Wait()
	return all
}

func fillElections(ctx context.Context, c *source, s Section, now time.Time) (Section, error) {
	all, err := kinds.Elections.List(ctx, c.Client)
	return addRows(s, all, func(e recipes.ElectionInfo) []Cell {
		link := detailURL("election", e.Name)
		name, waiters := Text(e.Name).linkTo(link), waitersCell(waitersOf(e), link)
		if e.Leader == nil {
			return []Cell{name, Text("nobody").BadIf(true), {}, {}, waiters}
		}
		leader := Text(owner(e.Leader.Contender))
		if e.Leader.Value != "" {
			leader = Text(e.Leader.Value, e.Leader.Owner)
		}
		return []Cell{name, leader, fenceCell(e.Leader.Contender), Moment(e.Leader.Since, now), waiters}
	}), err
}

func waitersOf(e recipes.ElectionInfo) (waiters []recipes.Contender) {
	for _, w := range e.Waiters {
		waiters = append(waiters, w.Contender)
	}
	return waiters
}

func fillLocks(_ context.Context, c *source, s Section, now time.Time) (Section, error) {
	all, err := c.unassignedLocks()
	return addRows(s, all, func(l recipes.LockInfo) []Cell {
		link := detailURL("lock", l.Name)
		if masked := c.hide.LockInfo(l); masked.Name != l.Name {
			l, link = masked, ""
		}
		name, waiters := Text(l.Name).linkTo(link), waitersCell(l.Waiters, link)
		if len(l.Holders) == 0 {
			return []Cell{name, Text("nobody"), {}, {}, waiters}
		}
		holders, first := listCell(ownerNames(l.Holders), link), l.Holders[0]
		if first.Shared {
			holders.More = []string{"to read"}
		}
		return []Cell{name, holders, fenceCell(first), Moment(first.Since, now), waiters}
	}), err
}

func fillSemaphores(ctx context.Context, c *source, s Section, _ time.Time) (Section, error) {
	all, err := kinds.Semaphores.List(ctx, c.Client)
	return addRows(s, all, func(m recipes.SemaphoreInfo) []Cell {
		link, used := detailURL("semaphore", m.Name), Fixed(fmt.Sprintf("%d of %d", m.Used, m.Limit))
		return []Cell{Text(m.Name).linkTo(link), used, listCell(ownerNames(m.Holders), link), waitersCell(m.Waiters, link)}
	}), err
}

func fillQueues(_ context.Context, c *source, s Section, now time.Time) (Section, error) {
	all, err := c.queues()
	return addRows(s, all, func(q recipes.QueueInfo) []Cell {
		jobs := func(state recipes.JobState) string { return jobsQuery{Queue: q.Name, State: state}.URL() }
		count := func(n int, state recipes.JobState) Cell {
			if n == 0 {
				return numberCell(0)
			}
			return numberCell(n).linkTo(jobs(state))
		}
		name, delayed := Text(q.Name).linkTo(jobs("")), count(q.Delayed, recipes.JobDelayed)
		if q.Paused {
			name.More = []string{"paused"}
		}
		if q.Outcomes > 0 {
			name.Lines = []Line{{Text: fmt.Sprintf("outcomes retained: %d", q.Outcomes), Link: jobs("")}}
		}
		if q.Held > 0 {
			delayed.Lines = []Line{{Text: fmt.Sprintf("and %d for a condition", q.Held), Link: jobs(recipes.JobBlocked)}}
		}
		if q.Waiting > 0 {
			delayed.Lines = append(delayed.Lines, Line{Text: fmt.Sprintf("and %d for other jobs", q.Waiting), Link: jobs(recipes.JobBlocked)})
		}
		taken := count(q.Taken, recipes.JobRunning)
		if len(q.Working) > 0 { // the longest taken is the one that may hang
			w := q.Working[0]
			taken.More = []string{"longest: " + w.ID, "by " + w.Owner, fmt.Sprintf("attempt %d", w.Attempt)}
			if !w.Since.IsZero() {
				taken.More = append(taken.More, "for "+text.Duration(max(0, now.Sub(w.Since))))
			}
			taken.Short = false
		}
		idle := len(q.Consumers) == 0 && q.Ready > 0 && !q.Paused
		dead := count(q.Dead, recipes.JobDead).BadIf(q.Dead > 0)
		return []Cell{name, count(q.Ready, recipes.JobReady), delayed, taken, dead, numberCell(len(q.Consumers)).BadIf(idle, "no consumer")}
	}), err
}

func fillTopics(ctx context.Context, c *source, s Section, now time.Time) (Section, error) {
	all, err := kinds.Topics.List(ctx, c.Client)
	return addRows(s, all, func(t recipes.TopicInfo) []Cell {
		var unhealthy, healthy []string // the unhealthy ones are listed first
		for _, sub := range t.Subscribers {
			state, bad := describeSubscriber(sub, t)
			if text := fmt.Sprintf("%s (%s): %s", sub.Name, cmp.Or(sub.Owner, "nobody"), state); bad {
				unhealthy = append(unhealthy, text)
			} else {
				healthy = append(healthy, text)
			}
		}
		link := detailURL("topic", t.Name)
		subscribers := numberCell(len(t.Subscribers)).withList(append(unhealthy, healthy...), link).BadIf(len(unhealthy) > 0)
		size := Fixed(text.SizeRoundedUp(int64(t.Bytes)))
		return []Cell{Text(t.Name).linkTo(link), numberCell(t.Messages), size, Moment(t.Newest, now), subscribers}
	}), err
}

func describeSubscriber(sub recipes.TopicSubscriber, t recipes.TopicInfo) (state string, needsAttention bool) {
	state = fmt.Sprintf("%d behind", sub.Behind)
	if sub.Missed > 0 {
		state += fmt.Sprintf(" and %d missed", sub.Missed)
	}
	if sub.Failing != "" {
		return state + "; it is stuck at its next message", true
	}
	unattended := sub.Owner == "" && sub.Behind > 0
	if unattended {
		state += "; it does not run, or cannot decode its next message"
	}
	return state, unattended || 2*sub.Behind > t.Limits.Bound
}

func fillSettings(ctx context.Context, c *source, s Section, now time.Time) (Section, error) {
	all, err := kinds.Settings.List(ctx, c.Client)
	if err != nil || len(all) == 0 {
		return s, err
	}
	agents, err := c.settingReaders(ctx)
	return addRows(s, all, func(i setting.Info) []Cell {
		link, value := detailURL("setting", i.Name), valueCell(i)
		value.Main[0] = truncate(value.Main[0])
		applied, behind := appliedCell(i, agents)
		return []Cell{Text(i.Name).linkTo(link), value, versionCell(i), changedCell(i, now), applied.withList(behind, link)}
	}), err
}

// settingReaders returns the services whose instances may report on a setting.
func (s *source) settingReaders(ctx context.Context) ([]recipes.ServiceInfo, error) {
	agents, err := s.services()
	refusers, rerr := s.Service(settingform.RejectersService).Info(ctx) // lists leave it out
	for i, in := range refusers.All {
		refusers.All[i].ID = cmp.Or(in.Metadata["owner"], in.ID)
		maps.DeleteFunc(in.Applied, func(_ string, a recipes.Applied) bool { return !a.Refused })
	}
	return append(slices.Clip(agents), refusers), cmp.Or(err, rerr)
}

func valueCell(i setting.Info) Cell {
	switch {
	case i.Deleted:
		return Text("deleted", "the default applies")
	case i.Secret:
		return Text("secret", "not shown")
	}
	return Text(htmlUnescaper.Replace(string(i.Value)))
}

func changedCell(i setting.Info, now time.Time) Cell {
	c := Moment(i.At, now)
	if i.By != "" {
		c.More = append(c.More, "by "+i.By)
	}
	return c
}

func versionCell(i setting.Info) Cell { return Fixed(fmt.Sprint(cmp.Or(i.As, i.Number))) }

// appliedCell shows how many of the reporting instances have that version. behind says why the others do not, beginning
// with those that have failed.
func appliedCell(i setting.Info, agents []recipes.ServiceInfo) (_ Cell, behind []string) {
	var all int
	var failed, lagging []string
	for _, service := range agents {
		for _, in := range service.All {
			a, ok := in.Applied[i.Name]
			if !ok {
				continue
			}
			all++
			switch {
			case a.Error != "" && i.Secret: // the text may quote the value
				failed = append(failed, in.ID+" failed")
			case a.Error != "":
				failed = append(failed, in.ID+" failed: "+truncate(a.Error))
			case a.Version != i.Number:
				lagging = append(lagging, fmt.Sprintf("%s has version %d", in.ID, a.Version))
			}
		}
	}
	if all == 0 {
		return Cell{}, nil
	}
	behind = append(failed, lagging...)
	return Fixed(fmt.Sprintf("%d of %d", all-len(behind), all)).BadIf(len(behind) > 0), behind
}

func fenceCell(c recipes.Contender) Cell { return Fixed(fmt.Sprint(c.Fence)) }

// owner names the owner of a claim. A claim of etcdctl has only a key.
func owner(c recipes.Contender) string { return cmp.Or(c.Owner, c.Key) }

func waitersCell(all []recipes.Contender, link string) Cell {
	return numberCell(len(all)).withList(ownerNames(all), link)
}

func ownerNames(all []recipes.Contender) []string {
	names := make([]string, len(all))
	for i, c := range all {
		names[i] = owner(c)
	}
	return names
}

// htmlUnescaper undoes the escaping of < > & by encoding/json. A backslash of the original text is
// doubled in JSON, so pairs of backslashes are skipped.
var htmlUnescaper = strings.NewReplacer(`\\`, `\\`, `\u003c`, "<", `\u003e`, ">", `\u0026`, "&")

func truncate(s string) string { return text.ShortenRunes(s, 200) }
