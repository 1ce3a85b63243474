package judge

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/quorate/quorate/cluster-test/history"
)

// The kinds of operations on settings. N is a version, and Item names its value, which
// may come again by a roll-back.
const (
	Change  = "change"  // OK: it became the version N; Items: the value on which it was decided, if it was
	Current = "current" // what a process shows; 0 is the version of what was never set
	Kept    = "kept"    // Items: each version@value that the store has, the newest first
	Empty   = "empty"   // somebody deletes the keys of a setting, as if the store had been lost

	Default = "default" // the value of what was never set, and of what is deleted

	// Emptying is the name prefix of settings whose keys are deleted directly. Setting.Delete is
	// never called on them.
	Emptying = "emptied/"
)

const (
	oneByOne = "versions of a setting grow by one, without gaps or branches"
	forward  = "no reader of a setting goes back"
	noBlank  = "an emptied store shows nobody a default"
)

// Settings judges versions and what readers were shown.
//
// It demands:
//   - Versions grow by one, without gaps or branches, and no reader goes back.
//   - When a setting's keys are deleted, no reader's value becomes the default.
func Settings(h []history.Op) Verdict {
	v := newVerdict(h)
	names, ops := byName(h, func(o history.Op) bool {
		switch o.Kind {
		case Change, Current:
			v.count(o)
		case Empty:
			v.Counts["stores emptied"]++
		}
		return o.Kind == Change || o.Kind == Current || o.Kind == Kept
	})
	for _, name := range names {
		if strings.HasPrefix(name, Emptying) {
			v.neverBlank(name, ops[name])
			continue
		}
		v.versions(name, ops[name])
		v.forward(name, ops[name])
	}
	return *v
}

// versions: each version has one value and one writer, who decided on the one before.
func (v *Verdict) versions(name string, ops []history.Op) {
	values, writers := map[int64]history.Op{}, map[int64]history.Op{}
	newest, perhaps := int64(0), int64(0)
	is := func(n int64, value string, o history.Op) {
		if n == 0 {
			return
		}
		newest = max(newest, n)
		if was, ok := values[n]; !ok {
			values[n] = history.Op{Item: value, Process: o.Process, Kind: o.Kind, Name: name, N: n, Call: o.Call, Return: o.Return}
		} else if was.Item != value {
			v.broken(oneByOne, "%s: version %d is %q in %v, and %q in %v", name, n, value, o, was.Item, was)
		}
	}
	for _, o := range ops {
		switch {
		case o.Kind == Current && o.Result == history.OK:
			is(o.N, o.Item, o)
		case o.Kind == Change && o.Result != history.No:
			perhaps++
			if o.Result != history.OK {
				continue
			}
			if was, ok := writers[o.N]; ok {
				v.broken(oneByOne, "%s: %v, and %v", name, o, was)
			}
			writers[o.N] = o
			is(o.N, o.Item, o)
		case o.Kind == Kept:
			v.kept(name, o, is)
		}
	}
	for n, o := range writers {
		if was, ok := values[n-1]; ok && len(o.Items) > 0 && was.Item != o.Items[0] {
			v.broken(oneByOne, "%s: %v was decided on %q, and the version before is %q", name, o, o.Items[0], was.Item)
		}
	}
	if newest > perhaps {
		v.broken("a change takes effect once", "%s: version %d came of %d changes", name, newest, perhaps)
	}
}

// kept: the store has the newest versions, none of them missing.
func (v *Verdict) kept(name string, o history.Op, is func(int64, string, history.Op)) {
	last := int64(0)
	for i, item := range o.Items {
		number, value, _ := strings.Cut(item, "@")
		n, _ := strconv.ParseInt(number, 10, 64)
		if i > 0 && n != last-1 {
			v.broken(oneByOne, "%s: %d follows %d in %v", name, last, n, o)
		}
		is(n, value, o)
		last = n
	}
}

// forward: a process never shows an older version than it has shown, or written; and a
// change that began after another has the higher version.
func (v *Verdict) forward(name string, ops []history.Op) {
	done := choose(ops, func(o history.Op) bool { return o.Result == history.OK && o.Kind != Kept })
	highest, written := map[string]history.Op{}, history.Op{}
	before(done, done, func(o history.Op, ended []history.Op) {
		for _, e := range ended {
			if e.Kind == Change && e.N > written.N {
				written = e
			}
			if e.N > highest[e.Process].N && (e.Kind == Current || e.Error == "") { // who changes it may not wait until it is shown
				highest[e.Process] = e
			}
		}
		switch last := highest[o.Process]; {
		case o.Kind == Current && o.N < last.N:
			v.broken(forward, "%s: %v, after %v", name, o, last)
		case o.Kind == Change && o.N <= written.N:
			v.broken(oneByOne, "%s: %v, after %v", name, o, written)
		}
	})
}

// neverBlank: a process that has seen a value always has one afterwards.
func (v *Verdict) neverBlank(name string, ops []history.Op) {
	seen := map[string]history.Op{}
	for _, o := range ops {
		if o.Kind != Current || o.Result != history.OK {
			continue
		}
		if last, ok := seen[o.Process]; ok && o.Item == Default {
			v.broken(noBlank, "%s: %v, after %v", name, o, last)
		}
		if o.Item != Default {
			seen[o.Process] = o
		}
	}
}

// VersionOf is an item of Kept.
func VersionOf(n int64, value string) string { return fmt.Sprint(n, "@", value) }
