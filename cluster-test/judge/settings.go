package judge

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/quorate/quorate/cluster-test/history"
)

// The operation kinds of settings. N is a version, and Item names its value, which
// a rollback may repeat.
const (
	SettingChange  = "change"  // OK: it became the version N; Items: the value on which the change was based, if any
	SettingRead    = "current" // what a process shows; 0 is the version of what was never set
	SettingHistory = "kept"    // Items: each version@value that the store has, the newest first
	SettingWiped   = "empty"   // somebody deletes the keys of a setting, as if the store had been lost

	Default = "default" // the value of what was never set, and of what is deleted

	// WipedPrefix is the name prefix of settings whose keys are deleted directly. Setting.Delete is
	// never called on them.
	WipedPrefix = "emptied/"
)

const (
	ruleConsecutiveVersions = "versions of a setting grow by one, without gaps or branches"
	ruleMonotonicReads      = "no reader of a setting goes back"
	ruleNoDefaultAfterWipe  = "an emptied store shows nobody a default"
)

// Settings checks versions and what readers were shown.
//
// It requires:
//   - Versions grow by one, without gaps or branches, and no reader goes back.
//   - When a setting's keys are deleted, no reader's value becomes the default.
func Settings(h []history.Op) Verdict {
	v := newVerdict(h)
	names, ops := groupByName(h, func(o history.Op) bool {
		switch o.Kind {
		case SettingChange, SettingRead:
			v.count(o)
		case SettingWiped:
			v.Counts["stores emptied"]++
		}
		return o.Kind == SettingChange || o.Kind == SettingRead || o.Kind == SettingHistory
	})
	for _, name := range names {
		if strings.HasPrefix(name, WipedPrefix) {
			v.checkNoDefault(name, ops[name])
			continue
		}
		v.checkVersions(name, ops[name])
		v.checkMonotonic(name, ops[name])
	}
	return *v
}

// checkVersions checks that each version has one value and one writer, who based it on the previous version.
func (v *Verdict) checkVersions(name string, ops []history.Op) {
	values, writers := map[int64]history.Op{}, map[int64]history.Op{}
	newest, possible := int64(0), int64(0)
	record := func(n int64, value string, o history.Op) {
		if n == 0 {
			return
		}
		newest = max(newest, n)
		if was, ok := values[n]; !ok {
			values[n] = history.Op{Item: value, Process: o.Process, Kind: o.Kind, Name: name, N: n, Call: o.Call, Return: o.Return}
		} else if was.Item != value {
			v.addViolation(ruleConsecutiveVersions, "%s: version %d is %q in %v, and %q in %v", name, n, value, o, was.Item, was)
		}
	}
	for _, o := range ops {
		switch {
		case o.Kind == SettingRead && o.Result == history.OK:
			record(o.N, o.Item, o)
		case o.Kind == SettingChange && o.Result != history.No:
			possible++
			if o.Result != history.OK {
				continue
			}
			if was, ok := writers[o.N]; ok {
				v.addViolation(ruleConsecutiveVersions, "%s: %v, and %v", name, o, was)
			}
			writers[o.N] = o
			record(o.N, o.Item, o)
		case o.Kind == SettingHistory:
			v.checkStoredVersions(name, o, record)
		}
	}
	for n, o := range writers {
		if was, ok := values[n-1]; ok && len(o.Items) > 0 && was.Item != o.Items[0] {
			v.addViolation(ruleConsecutiveVersions, "%s: %v was decided on %q, and the version before is %q", name, o, o.Items[0], was.Item)
		}
	}
	if newest > possible {
		v.addViolation("a change takes effect once", "%s: version %d came of %d changes", name, newest, possible)
	}
}

// checkStoredVersions checks that the store has the newest versions without a gap.
func (v *Verdict) checkStoredVersions(name string, o history.Op, record func(int64, string, history.Op)) {
	last := int64(0)
	for i, item := range o.Items {
		number, value, _ := strings.Cut(item, "@")
		n, _ := strconv.ParseInt(number, 10, 64)
		if i > 0 && n != last-1 {
			v.addViolation(ruleConsecutiveVersions, "%s: %d follows %d in %v", name, last, n, o)
		}
		record(n, value, o)
		last = n
	}
}

// checkMonotonic checks that a process never shows an older version than it has shown or written, and that a
// change that began after another has the higher version.
func (v *Verdict) checkMonotonic(name string, ops []history.Op) {
	done := filter(ops, func(o history.Op) bool { return o.Result == history.OK && o.Kind != SettingHistory })
	highest, written := map[string]history.Op{}, history.Op{}
	forEachInCallOrder(done, done, func(o history.Op, ended []history.Op) {
		for _, e := range ended {
			if e.Kind == SettingChange && e.N > written.N {
				written = e
			}
			if e.N > highest[e.Process].N && (e.Kind == SettingRead || e.Error == "") { // a writer may return before its own cache shows the change
				highest[e.Process] = e
			}
		}
		switch last := highest[o.Process]; {
		case o.Kind == SettingRead && o.N < last.N:
			v.addViolation(ruleMonotonicReads, "%s: %v, after %v", name, o, last)
		case o.Kind == SettingChange && o.N <= written.N:
			v.addViolation(ruleConsecutiveVersions, "%s: %v, after %v", name, o, written)
		}
	})
}

// checkNoDefault checks that a process that has seen a value always has one afterwards.
func (v *Verdict) checkNoDefault(name string, ops []history.Op) {
	seen := map[string]history.Op{}
	for _, o := range ops {
		if o.Kind != SettingRead || o.Result != history.OK {
			continue
		}
		if last, ok := seen[o.Process]; ok && o.Item == Default {
			v.addViolation(ruleNoDefaultAfterWipe, "%s: %v, after %v", name, o, last)
		}
		if o.Item != Default {
			seen[o.Process] = o
		}
	}
}

// VersionOf formats an item of [SettingHistory].
func VersionOf(n int64, value string) string { return fmt.Sprint(n, "@", value) }
