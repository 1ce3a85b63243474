package page

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/settingform"
	"github.com/quorate/quorate/kinds"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/schedule"
	"github.com/quorate/quorate/recipes/setting"
)

// readTimeout bounds each list, so that a huge one does not hide the others.
const readTimeout = 2 * time.Second

// A layout is how the page shows a kind.
type layout struct {
	heads []string
	fill  func(context.Context, *recipes.Client, Section, time.Time) (Section, error)
}

// layouts are by the plural of their kind. A kind without an entry gets a column for each field.
var layouts = map[string]layout{
	"elections":  {[]string{"Name", "Leader", "Fence", "Requested", "Waiting"}, elections},
	"locks":      {[]string{"Name", "Holder", "Fence", "Requested", "Waiting"}, locks},
	"semaphores": {[]string{"Name", "Used", "Holders", "Waiting"}, semaphores},
	"queues":     {[]string{"Name", "Ready", "Delayed", "Taken", "Dead letters", "Consumers"}, queues},
	"topics":     {[]string{"Name", "Messages", "Size", "Newest", "Subscribers"}, topics},
	"services":   {[]string{"Name", "Serving", "Instances"}, services},
	"settings":   {[]string{"Name", "Value", "Version", "Changed", "Applied"}, settings},
	"files":      {[]string{"Name", "Version", "Size", "Put", "On machines"}, files},
	"schedules":  {[]string{"Name", "Last run", "Result", "By", "Next"}, schedules},
}

// read fills the lists from the copy of the data that the node's own member has. So the
// page also shows who held what when the majority was lost, which is when people look.
func read(ctx context.Context, etcd *clientv3.Client, shown []kinds.Kind, now time.Time) []Section {
	if etcd == nil {
		return nil
	}
	local := clientv3.NewCtxClient(ctx)
	local.KV = copied{etcd.KV}
	all := make([]Section, len(shown))
	c, err := recipes.New(local)
	if err != nil {
		return nil // no option of ours can be refused
	}
	var wg sync.WaitGroup
	for i, k := range shown {
		l, ok := layouts[k.Plural]
		if !ok {
			l = byFields(k)
		}
		wg.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, readTimeout)
			defer cancel()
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

// copied reads what the member has, and asks nobody else.
type copied struct{ clientv3.KV }

func (k copied) Get(ctx context.Context, key string, opts ...clientv3.OpOption) (*clientv3.GetResponse, error) {
	return k.KV.Get(ctx, key, append(opts, clientv3.WithSerializable())...)
}

func (k copied) GetStream(ctx context.Context, key string, opts ...clientv3.OpOption) (clientv3.GetStreamChan, error) {
	return k.KV.GetStream(ctx, key, append(opts, clientv3.WithSerializable())...)
}

func (k copied) Txn(ctx context.Context) clientv3.Txn { return copiedTxn{k.KV.Txn(ctx)} }

// copiedTxn makes the reads of a transaction serializable.
type copiedTxn struct{ clientv3.Txn }

func (t copiedTxn) Then(ops ...clientv3.Op) clientv3.Txn {
	local := make([]clientv3.Op, len(ops))
	for i, op := range ops {
		clientv3.WithSerializable()(&op)
		local[i] = op
	}
	return t.Txn.Then(local...)
}

func elections(ctx context.Context, c *recipes.Client, s Section, now time.Time) (Section, error) {
	all, err := kinds.Elections.List(ctx, c)
	return rows(s, all, func(e recipes.ElectionInfo) []Cell {
		waiters := make([]recipes.Contender, len(e.Waiters))
		for i, w := range e.Waiters {
			waiters[i] = w.Contender
		}
		if e.Leader == nil {
			return []Cell{Text(e.Name), Text("nobody").BadIf(true), {}, {}, waiting(waiters)}
		}
		leader := Text(owner(e.Leader.Contender))
		if e.Leader.Value != "" {
			leader = Text(e.Leader.Value, e.Leader.Owner)
		}
		return []Cell{Text(e.Name), leader, fence(e.Leader.Contender), Moment(e.Leader.Since, now), waiting(waiters)}
	}), err
}

func locks(ctx context.Context, c *recipes.Client, s Section, now time.Time) (Section, error) {
	all, err := kinds.Locks.List(ctx, c)
	return rows(s, all, func(l recipes.LockInfo) []Cell {
		if len(l.Holders) == 0 {
			return []Cell{Text(l.Name), Text("nobody"), {}, {}, waiting(l.Waiters)}
		}
		holders, first := Cell{Main: some(l.Holders)}, l.Holders[0]
		if first.Shared {
			holders.More = []string{"to read"}
		}
		return []Cell{Text(l.Name), holders, fence(first), Moment(first.Since, now), waiting(l.Waiters)}
	}), err
}

func semaphores(ctx context.Context, c *recipes.Client, s Section, _ time.Time) (Section, error) {
	all, err := kinds.Semaphores.List(ctx, c)
	return rows(s, all, func(m recipes.SemaphoreInfo) []Cell {
		return []Cell{Text(m.Name), Fixed(fmt.Sprintf("%d of %d", m.Used, m.Limit)), {Main: some(m.Holders)}, waiting(m.Waiters)}
	}), err
}

func queues(ctx context.Context, c *recipes.Client, s Section, now time.Time) (Section, error) {
	all, err := kinds.Queues.List(ctx, c)
	return rows(s, all, func(q recipes.QueueInfo) []Cell {
		name, delayed := Text(q.Name), number(q.Delayed)
		if q.Paused {
			name.More = []string{"paused"}
		}
		if q.Held > 0 {
			delayed.More = []string{fmt.Sprintf("and %d for a condition", q.Held)}
		}
		if q.Waiting > 0 {
			delayed.More = append(delayed.More, fmt.Sprintf("and %d for other items", q.Waiting))
		}
		taken := number(q.Taken)
		if len(q.Working) > 0 { // the longest taken is the one that may hang
			w := q.Working[0]
			taken.More = []string{"longest: " + w.ID, "by " + w.Owner, fmt.Sprintf("attempt %d", w.Attempt)}
			if !w.Since.IsZero() {
				taken.More = append(taken.More, "for "+span(max(0, now.Sub(w.Since))))
			}
			taken.Short = false
		}
		idle := len(q.Consumers) == 0 && q.Ready > 0 && !q.Paused
		return []Cell{name, number(q.Ready), delayed, taken, number(q.Dead).BadIf(q.Dead > 0), number(len(q.Consumers)).BadIf(idle, "no consumer")}
	}), err
}

func topics(ctx context.Context, c *recipes.Client, s Section, now time.Time) (Section, error) {
	all, err := kinds.Topics.List(ctx, c)
	return rows(s, all, func(t recipes.TopicInfo) []Cell {
		var troubled, well []string // the troubled ones are named first
		for _, sub := range t.Subscribers {
			text := fmt.Sprintf("%s (%s): %d behind", sub.Name, cmp.Or(sub.Owner, "nobody"), sub.Behind)
			if sub.Missed > 0 {
				text += fmt.Sprintf(" and %d missed", sub.Missed)
			}
			unattended := sub.Owner == "" && sub.Behind > 0
			if unattended {
				text += "; it does not run, or cannot decode its next message"
			}
			if unattended || 2*sub.Behind > t.Limits.Bound {
				troubled = append(troubled, text)
			} else {
				well = append(well, text)
			}
		}
		subscribers := number(len(t.Subscribers), few(append(troubled, well...))...).BadIf(len(troubled) > 0)
		size := Fixed(fmt.Sprintf("%.1f MiB", float64(t.Bytes)/(1<<20)))
		if t.Bytes < 1<<20 {
			size = Fixed(fmt.Sprintf("%d KiB", (t.Bytes+1023)/1024))
		}
		return []Cell{Text(t.Name), number(t.Messages), size, Moment(t.Newest, now), subscribers}
	}), err
}

func services(ctx context.Context, c *recipes.Client, s Section, _ time.Time) (Section, error) {
	all, err := kinds.Services.List(ctx, c)
	return rows(s, all, func(v recipes.ServiceInfo) []Cell {
		at, called := make([]string, len(v.Instances)), 0
		for i, in := range v.Instances {
			at[i] = in.ID
			if in.Addr != recipes.NoAddr {
				at[i] = in.Addr
				called++
			}
			if in.NotServing {
				at[i] += " (not serving)"
			}
		}
		serving := Fixed(fmt.Sprintf("%d of %d", v.Serving(), called)).BadIf(v.Serving() == 0)
		if called == 0 {
			serving = number(len(at), "no address")
		}
		return []Cell{Text(v.Name), serving, {Main: few(at)}}
	}), err
}

func settings(ctx context.Context, c *recipes.Client, s Section, now time.Time) (Section, error) {
	all, err := kinds.Settings.List(ctx, c)
	if err != nil || len(all) == 0 {
		return s, err
	}
	agents, err := kinds.Services.List(ctx, c)
	refusers, rerr := c.Service(settingform.Refusers).Info(ctx) // lists leave it out
	for i, in := range refusers.All {
		refusers.All[i].ID = cmp.Or(in.Metadata["owner"], in.ID)
	}
	agents, err = append(agents, refusers), cmp.Or(err, rerr)
	return rows(s, all, func(i setting.Info) []Cell {
		value := Text(short(legible.Replace(string(i.Value))))
		if i.Secret {
			value = Text("secret", "not shown")
		}
		if i.Deleted {
			value = Text("deleted", "the default applies")
		}
		changed := Moment(i.At, now)
		if i.By != "" {
			changed.More = append(changed.More, "by "+i.By)
		}
		return []Cell{Text(i.Name), value, Fixed(fmt.Sprint(cmp.Or(i.As, i.Number))), changed, applied(i, agents)}
	}), err
}

// applied says how many of the reporting instances have that version, and why the others do not.
func applied(i setting.Info, agents []recipes.ServiceInfo) Cell {
	var all int
	var behind []string
	for _, service := range agents {
		for _, in := range service.All {
			a, told := in.Applied[i.Name]
			if !told {
				continue
			}
			if all++; a.Error != "" && i.Secret { // the text may quote the value
				behind = append(behind, in.ID+" failed")
			} else if a.Error != "" {
				behind = append(behind, in.ID+" failed: "+short(a.Error))
			} else if a.Version != i.Number {
				behind = append(behind, fmt.Sprintf("%s has version %d", in.ID, a.Version))
			}
		}
	}
	if all == 0 {
		return Cell{}
	}
	return Fixed(fmt.Sprintf("%d of %d", all-len(behind), all), few(behind)...).BadIf(len(behind) > 0)
}

func schedules(ctx context.Context, c *recipes.Client, s Section, now time.Time) (Section, error) {
	all, err := kinds.Schedules.List(ctx, c)
	return rows(s, all, func(i schedule.Info) []Cell {
		var result Cell
		switch {
		case i.Began.IsZero():
			result = Text("none yet")
		case i.Error != "":
			result = Text("failed", short(i.Error)).BadIf(true)
		case i.Ended.IsZero():
			result = Text("not finished", "it is running, or its process died")
		default:
			result = Text("done", "in "+span(i.Ended.Sub(i.Began)))
		}
		overdue := !i.Next.IsZero() && now.Sub(i.Next) > time.Minute
		return []Cell{Text(i.Name), Moment(i.Began, now), result, Text(i.By), Moment(i.Next, now).BadIf(overdue, "overdue")}
	}), err
}

func fence(c recipes.Contender) Cell { return Fixed(fmt.Sprint(c.Fence)) }

// owner names the owner of a claim. A claim of etcdctl has only a key.
func owner(c recipes.Contender) string { return cmp.Or(c.Owner, c.Key) }

func waiting(all []recipes.Contender) Cell { return number(len(all), some(all)...) }

// some names the first few of them.
func some(all []recipes.Contender) []string {
	names := make([]string, len(all))
	for i, c := range all {
		names[i] = owner(c)
	}
	return few(names)
}

func few(names []string) []string {
	const most = 3
	if n := len(names) - most; n > 0 {
		return append(names[:most:most], fmt.Sprintf("and %d more", n))
	}
	return names
}

// legible undoes the escaping of < > & by encoding/json. A backslash of the original text is
// doubled in JSON, so pairs of backslashes are skipped.
var legible = strings.NewReplacer(`\\`, `\\`, `\u003c`, "<", `\u003e`, ">", `\u0026`, "&")

// short is the beginning of a text that may be long.
func short(text string) string {
	const most = 200
	if r := []rune(text); len(r) > most {
		return string(r[:most]) + "…"
	}
	return text
}
