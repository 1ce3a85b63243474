package judge

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
)

// The kinds by which the truth of a node's words is judged.
const (
	Try   = "try"   // one of the calls that a process makes again and again; Name says which
	Said  = "said"  // Items are the codes of the node's problems; Item is all that passed for current, with commas between
	Cause = "cause" // of the rig: Item is the cause, Items are the nodes that have it; Live: some calls must fail

	TryRead  = "read"  // through a majority
	TryWrite = "write" // of one key
	TryFiles = "files"
	Readyz   = "/readyz" // in the Item of Said: it was 200
)

// The causes for which calls fail.
const (
	NoMajority   = "no majority"
	SlowDisk     = "slow disk"
	Busy         = "busy"
	DiskFull     = "disk full"
	DatabaseFull = "database full"
	QuotaFull    = "quota full"
)

var (
	apart = []string{"no-quorum", "unserved", "leader-unreachable", "leader-missing", "leader-silent", "members-silent", "quorum-missing", "asking-first"}
	slow  = []string{"member-slow", "overloaded"}
)

// naming has the codes that name a cause: on a node that has it, and on the others. Those cannot tell
// a voter that stands still from one that is cut off.
var naming = map[string]struct{ own, others []string }{
	NoMajority:   {apart, apart},
	SlowDisk:     {slow, slices.Concat(slow, apart)},
	Busy:         {slow, slow},
	DiskFull:     {[]string{"space-low", "files-behind"}, []string{"space-low", "leader-space-low", "files-behind", "files-copies"}},
	DatabaseFull: {[]string{"quota-exceeded", "app-space"}, []string{"quota-exceeded", "app-space"}},
	QuotaFull:    {[]string{"app-quota"}, []string{"app-quota"}},
}

const (
	ToNotice = 10 * time.Second // that calls may fail before the node must say why
	ToForget = 30 * time.Second // that all calls may work while a problem is left

	// lies is how many looks must break a rule. A look and a call are not at the same instant, so
	// a single one may fall between the end of a cause and the first call that works.
	lies = 3
)

// Truth judges what nodes say of themselves in a history with one cause.
//
// It demands:
//   - If calls of one kind have failed for ten seconds, the node has a problem that names the cause.
//   - If writes have failed for as long without a majority, nothing that the node serves passes for current.
//   - A node that is busy or full is ready while it can read.
//   - If all calls on all nodes have worked for 30 seconds, no new problem is left, and all are ready.
func Truth(h []history.Op) Verdict {
	v := newVerdict(h)
	i := slices.IndexFunc(h, func(o history.Op) bool { return o.Kind == Cause })
	if i < 0 {
		v.Missing = append(v.Missing, "nothing befell the nodes")
		return *v
	}
	t := truth{v: v, cause: h[i], old: problemsBefore(h, h[i].Call), quiet: quietSince(h, h[i])}
	byProcess := map[string][]history.Op{}
	for _, o := range h {
		if o.Kind == Try {
			v.count(o)
		}
		if o.Kind == Try || o.Kind == Said {
			byProcess[o.Process] = append(byProcess[o.Process], o)
		}
	}
	for _, p := range slices.Sorted(maps.Keys(byProcess)) {
		t.process(byProcess[p])
	}
	if t.cause.Live && v.Counts[whileFailing] == 0 {
		v.Missing = append(v.Missing, "no calls failed for ten seconds")
	}
	return *v
}

const whileFailing = "looks at a node whose calls fail"

type truth struct {
	v     *Verdict
	cause history.Op
	old   []string // codes from before it
	quiet int64    // since when it is over and all calls work
}

// A streak is tries of one name, one after the other, that all worked or all failed.
type streak struct {
	first, last history.Op
}

func streaks(ops []history.Op) (all []streak) {
	open := map[string]int{}
	for _, o := range ops {
		if o.Kind != Try {
			continue
		}
		if i, ok := open[o.Name]; ok && all[i].last.Result == o.Result {
			all[i].last = o
			continue
		}
		open[o.Name], all = len(all), append(all, streak{o, o})
	}
	return all
}

// covers reports whether the streak had lasted that long before the look, and went on after it.
func (s streak) covers(look history.Op, since int64, long time.Duration) bool {
	return max(s.first.Call, since)+int64(long) <= look.Call && look.Return <= s.last.Return
}

func (t truth) process(ops []history.Op) {
	found := map[string][][2]history.Op{} // by rule: looks, each with the call that shows the lie
	all := streaks(ops)
	for _, look := range choose(ops, func(o history.Op) bool { return o.Kind == Said }) {
		wrong := map[string]history.Op{}
		ready := slices.Contains(strings.Split(look.Item, ","), Readyz)
		failing, since := false, t.cause.Call
		if look.Return > t.cause.End() { // calls that still fail have another cause, or a new one
			since = t.cause.End()
		}
		for _, s := range all {
			switch {
			case s.last.Result != history.OK && s.covers(look, since, ToNotice):
				if failing = true; !t.named(look, s.last.Name) {
					wrong["a node whose calls fail names the cause"] = s.last
				}
				if t.cause.Item == NoMajority && s.last.Name == TryWrite && look.Item != "" {
					wrong["without a majority nothing passes for current"] = s.last
				}
			case s.last.Result == history.OK && s.last.Name == TryRead && s.covers(look, 0, ToNotice/2):
				if t.cause.Item != NoMajority && t.cause.Call < look.Call && look.Return < t.cause.End() && !ready {
					wrong["busy or full does not make a node unready"] = s.last
				}
			}
		}
		if failing {
			t.v.Counts[whileFailing]++
		}
		if t.quiet <= look.Call-int64(ToForget) && !clean(look, t.old) {
			wrong["no problem outlasts its fault"] = t.cause
		}
		for rule, o := range wrong {
			found[rule] = append(found[rule], [2]history.Op{look, o})
		}
	}
	for _, rule := range slices.Sorted(maps.Keys(found)) {
		if f := found[rule]; len(f) >= lies {
			t.v.broken(rule, "%d times, first %v, beside %v", len(f), f[0][0], f[0][1])
		}
	}
}

// named reports whether the look has a problem that names the cause of that try's failure.
func (t truth) named(look history.Op, try string) bool {
	codes := naming[t.cause.Item].others
	if slices.Contains(t.cause.Items, nodeOf(look.Process)) {
		codes = naming[t.cause.Item].own
	} else if try == TryFiles && t.cause.Item == SlowDisk {
		return true // a put waits for its copy on the slow machine, and its error names that machine
	}
	return slices.ContainsFunc(look.Items, func(code string) bool {
		// Files need other machines even where a majority is there.
		return slices.Contains(codes, code) || try == TryFiles && t.cause.Item == NoMajority && strings.HasSuffix(code, "-missing")
	})
}

func clean(look history.Op, old []string) bool {
	return strings.Contains(look.Item, Readyz) && !slices.ContainsFunc(look.Items, func(code string) bool { return !slices.Contains(old, code) })
}

// problemsBefore returns the codes that the nodes had at their last looks before that time.
func problemsBefore(h []history.Op, at int64) (codes []string) {
	last := map[string][]string{}
	for _, o := range h {
		if o.Kind == Said && o.Return < at {
			last[o.Process] = o.Items
		}
	}
	return slices.Concat(slices.Collect(maps.Values(last))...)
}

func quietSince(h []history.Op, cause history.Op) int64 {
	quiet := cause.End()
	for _, o := range h {
		if o.Kind == Try && o.Result != history.OK {
			quiet = max(quiet, o.Return)
		}
	}
	return quiet
}

// Recovery says what the processes still lack after the time since. It returns "" once each has made every
// one of the tries with success, and has no problem or has had the time to forget it.
func Recovery(h []history.Op, processes, tries []string, since int64) (lacks string) {
	last := map[[2]string]history.Op{}
	cause := history.Op{Call: since, Return: since}
	var old []string
	for _, o := range h {
		switch o.Kind {
		case Try, Said:
			last[[2]string{o.Process, o.Name}] = o
		case Cause:
			cause, old = o, problemsBefore(h, o.Call)
		}
	}
	quiet := quietSince(h, cause)
	for _, p := range processes {
		for _, name := range tries {
			if o := last[[2]string{p, name}]; o.Result != history.OK || o.Call < since {
				return p + ": " + name + " does not work: " + o.Error
			}
		}
		look := last[[2]string{p, ""}]
		if look.Call < since || !clean(look, old) && look.Call < quiet+int64(ToForget+2*lies*time.Second) {
			return "it is not in order: " + look.String()
		}
	}
	return ""
}
