package judge

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
)

// The kinds by which the truth of a node's words is judged.
const (
	Try = "try" // one of the calls that a process makes again and again; Name says which
	// Said is a look at the status. Items are the codes of the node's problems, and Live says that it is in
	// order. Item is all that passed for current, with commas between. Name has the voters, with spaces
	// between, and N is the last entry that the node's own member has applied.
	Said = "said"
	Told = "told" // an event or an error had the problem with the code Name and the text Error
	// LastWord is the status of the machine Name after [ToRest]. Items are all that it shows to be wrong, on any machine.
	LastWord = "last word"

	TryRead   = "read"  // through a majority
	TryWrite  = "write" // of one key
	TryLock   = "lock"
	TryDelete = "delete"
	TryApp    = "application"
	TryFiles  = "files"
	Readyz    = "/readyz" // in the Item of Said: it was 200
	SiteWell  = "site"    // likewise: the headline that people read was "in order"

	// Standing is a problem of the configuration. A node that has no other counts as in order.
	Standing = "voters-even"
)

var (
	apart = []string{"no-quorum", "unserved", "leader-unreachable", "leader-missing", "leader-silent", "members-silent", "quorum-missing", "asking-first"}
	slow  = []string{"member-slow", "overloaded"}
	// firstSigns are the problems that may be the first sign of a flipped bit.
	firstSigns = []string{"data-corrupt", "data-differs", "data-damaged", "healing"}
	full       = []string{"space-low", "leader-space-low", "files-behind", "files-copies"}
)

// naming has the codes that name a cause: on its victim, and on the others. Those cannot tell a voter that
// stands still from one that is cut off.
var naming = map[string]struct{ own, others []string }{
	Down:         {apart, apart},
	Cut:          {apart, apart},
	SlowDisk:     {slow, slices.Concat(slow, apart)},
	DiskLow:      {[]string{"space-low", "files-behind"}, full},
	DatabaseFull: {[]string{"quota-exceeded", "app-space"}, []string{"quota-exceeded", "app-space"}},
	QuotaFull:    {[]string{"app-quota"}, []string{"app-quota"}},
}

const (
	ToNotice = 10 * time.Second // that calls may fail of one cause before the node must name it
	ToAdmit  = 30 * time.Second // that a node may say "in order" while anything is amiss
	ToForget = 30 * time.Second // that all calls may work while a problem is left
	ToRest   = 40 * time.Second // without a fault, at the end of each run

	outlasts = "no problem outlasts its fault"

	// lies is how many looks must break a rule. A look and a call are not at the same instant, so
	// a single one may fall between the end of a cause and the first call that works.
	lies = 3
)

// Truth judges what nodes say of themselves.
//
// It demands:
//   - No node is in order for more than 30 s while its calls of one kind fail, or a voter applies nothing.
//   - No machine calls the site in order for more than 30 s while another machine of its cluster has a problem, or
//     that machine's calls of one kind fail.
//   - Each problem names a cause that the plan has, and the machine that has it.
//   - If calls have failed for ten seconds of a single cause, the node has a problem that names that cause.
//   - If writes have failed for as long without a majority, nothing that the node serves passes for current.
//   - A node that is busy or full is ready while it can read.
//   - If all calls on all nodes have worked for 30 seconds without a fault, no problem is left, and none is shown
//     of another machine. The same holds at the end of the run.
//   - All machines show a crash loop, a wrong clock and a program that does not work. A long job is no such problem.
func Truth(h []history.Op) Verdict {
	t := truth{v: &Verdict{Counts: map[string]int{}}, causes: causesOf(h), flips: flipsOf(h), streaks: streaks(h), applied: map[string][]history.Op{}}
	looks := map[string][]history.Op{}
	for _, o := range h {
		switch o.Kind {
		case Try:
			t.v.count(o)
		case Told:
			t.blames(o, o.Name)
		case LastWord:
			if len(o.Items) > 0 {
				t.v.broken(outlasts, "%v", o)
			}
		case Said:
			looks[o.Process] = append(looks[o.Process], o)
			if own := t.applied[nodeOf(o.Process)]; o.N != 0 && (own == nil || own[len(own)-1].N != o.N) {
				t.applied[nodeOf(o.Process)] = append(own, o)
			}
		}
	}
	for _, p := range slices.Sorted(maps.Keys(looks)) {
		t.troubles = append(t.troubles, t.troublesOf(looks[p])...)
	}
	for _, p := range slices.Sorted(maps.Keys(looks)) {
		t.process(looks[p])
	}
	judgePatterns(t.v, h)
	return *t.v
}

type truth struct {
	v       *Verdict
	causes  causes
	flips   flips
	streaks []streak
	applied map[string][]history.Op // by node: the looks at which its member had applied more

	troubles []trouble
}

// A trouble is a time in which one process had problems, or in which its calls of one kind failed.
type trouble struct {
	from, to int64
	voters   string // of its cluster, as it knew them last
	rule     string // that is broken by calling the site in order meanwhile
	shown    history.Op
}

// troublesOf returns the troubles of the process with these looks. A machine that has left belongs to no site.
func (t truth) troublesOf(looks []history.Op) (all []trouble) {
	voters, open := "", map[string]int{}
	for i, look := range looks {
		voters = cmp.Or(look.Name, voters)
		if slices.Contains(look.Items, "left") {
			voters = ""
		}
		now := map[string]history.Op{}
		if len(look.Items) > 0 {
			now[`no machine is "in order" while another has a problem`] = look
		}
		for _, s := range t.streaks {
			if s.failed() && s.covers(look, 0, 0) {
				now[`no machine is "in order" while the calls of another fail`] = s.last
			}
		}
		next := map[string]int{}
		for _, rule := range slices.Sorted(maps.Keys(now)) {
			at, goesOn := open[rule]
			if !goesOn || all[at].voters != voters || paused(looks[i-1], look) {
				at, all = len(all), append(all, trouble{from: look.Call, voters: voters, rule: rule, shown: now[rule]})
			}
			all[at].to, next[rule] = look.Call, at
		}
		open = next
	}
	return all
}

// paused reports whether the process stood still between two looks.
func paused(before, look history.Op) bool { return look.Call-before.Call > int64(5*time.Second) }

func claims(look history.Op, what string) bool {
	return slices.Contains(strings.Split(look.Item, ","), what)
}

func (t truth) process(looks []history.Op) {
	found := map[string][][2]history.Op{} // by rule: looks, each with what shows the lie
	var well, siteWell int64              // since when it has been in order, and has called the site so
	for i, look := range looks {
		// After a pause a process needs the same time as after a start.
		if i == 0 || !looks[i-1].Live || paused(looks[i-1], look) {
			well = look.Call
		}
		if i == 0 || !claims(looks[i-1], SiteWell) || paused(looks[i-1], look) {
			siteWell = look.Call
		}
		for _, code := range look.Items {
			if i == 0 || !slices.Contains(looks[i-1].Items, code) {
				t.blames(look, code)
				t.missesTheDead(look, code)
			}
		}
		wrong := t.oneCause(look)
		if look.Live && look.Call-well > int64(ToAdmit) {
			maps.Copy(wrong, t.inOrder(look))
		}
		for _, other := range t.troubles {
			if claims(look, SiteWell) && other.voters == look.Name && other.shown.Process != look.Process &&
				look.Call-max(siteWell, other.from) > int64(ToAdmit) && look.Call <= other.to {
				wrong[other.rule] = other.shown
			}
		}
		if !(look.Live && claims(look, Readyz) && claims(look, SiteWell)) && t.quiet(look) {
			wrong[outlasts] = look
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

// inOrder judges a node that has been in order for too long to be wrong. Witnesses write all the time, so
// a voter that applies nothing for that long is out.
func (t truth) inOrder(look history.Op) map[string]history.Op {
	wrong, since := map[string]history.Op{}, look.Call-int64(ToAdmit)
	for _, s := range t.streaks {
		if s.failed() && s.covers(look, 0, ToAdmit) {
			wrong[`no node is "in order" while its calls fail`] = s.last
		}
	}
	for voter := range strings.FieldsSeq(look.Name) {
		applies := slices.ContainsFunc(t.applied[voter], func(o history.Op) bool { return since < o.Call && o.Call <= look.Call })
		if !applies && !relaysOutage(look) {
			wrong[`no node is "in order" while a voter is out`] = history.Op{Kind: "out", Name: voter}
		}
	}
	for _, c := range t.causes {
		if c.Error == "cut gossip port" && c.Name != nodeOf(look.Process) && c.Call < since && look.Return < c.End() && look.N != 0 {
			wrong["the status tells of a dead port"] = c.Op
		}
	}
	return wrong
}

// relaysOutage reports whether a machine without a member shows a member's problem about a voter, and asks for
// attention. Such a machine has no log to compare with the voter's, so it cannot have that problem itself.
func relaysOutage(look history.Op) bool {
	return look.N == 0 && strings.Contains(look.Error, ": voter-") && !claims(look, SiteWell)
}

// oneCause judges a look while one cause is in effect, and no other is felt.
func (t truth) oneCause(look history.Op) map[string]history.Op {
	wrong := map[string]history.Op{}
	felt := t.causes.felt(look.Call-int64(ToNotice), look.Return, ToNotice).harmful()
	if len(felt) != 1 || look.Return > felt[0].End() || naming[felt[0].Item].own == nil {
		return wrong
	}
	c := felt[0]
	for _, s := range t.streaks {
		switch {
		case s.failed() && s.covers(look, c.Call, ToNotice):
			t.v.Counts["looks at a node whose calls fail of one cause"]++
			if !named(c, look, s.last.Name) {
				wrong["a node whose calls fail names the cause"] = s.last
			}
			if c.is(Down, Cut) && s.last.Name == TryWrite && look.Item != "" {
				wrong["without a majority nothing passes for current"] = s.last
			}
		case !s.failed() && s.last.Name == TryRead && s.covers(look, 0, ToNotice/2):
			if !c.is(Down, Cut) && c.Call < look.Call && !strings.Contains(look.Item, Readyz) {
				wrong["busy or full does not make a node unready"] = s.last
			}
		}
	}
	return wrong
}

// named reports whether the look has a problem that names the cause of that try's failure.
func named(c cause, look history.Op, try string) bool {
	codes := naming[c.Item].others
	if c.Name == nodeOf(look.Process) {
		codes = naming[c.Item].own
	} else if try == TryFiles && c.is(SlowDisk) {
		return true // a put waits for its copy on the slow machine, and its error names that machine
	}
	return slices.ContainsFunc(look.Items, func(code string) bool {
		// Files need other machines even where a majority is there.
		return slices.Contains(codes, code) || (try == TryFiles && c.is(Down, Cut) && strings.HasSuffix(code, "-missing"))
	})
}

// quiet reports whether no fault was in effect and no call has failed for long before the look. Damage and
// the work of people may leave problems that need advice.
func (t truth) quiet(look history.Op) bool {
	since := look.Call - int64(ToForget)
	return !slices.ContainsFunc(t.causes, func(c cause) bool {
		return c.Call < look.Return && (c.End() > since || (c.is(Damage, Person, BrokenDisk) && (c.calm > since || slices.Contains(look.Items, "changes-set-aside") || strings.Contains(look.Error, ": changes-set-aside."))))
	}) && !slices.ContainsFunc(t.streaks, func(s streak) bool {
		return s.failed() && s.first.Call < look.Return && s.last.Return > since
	})
}
