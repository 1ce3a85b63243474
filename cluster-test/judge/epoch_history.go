package judge

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/quorate/quorate/cluster-test/history"
)

// Synthetic operation kinds, which carry state from one epoch into the next. No process records them.
const (
	recoveredValue     = "came back"    // the key Name has one of the values in Items, where "" is none; or the counter Name has N
	receivedBeforeLoss = "heard before" // like Receive, but the subscriber's position may have been rolled back since
	heldDuringLoss     = "held before"  // an operation of a holder that acquired its lock during a loss

	registeredBeforeLoss = "registered before" // like Register, by a process that has exited; its lease may have been restored
)

// withRecoveredKeys replaces the earlier writes of each key by the values that it may have now.
func withRecoveredKeys(ops []history.Op, all losses) (epoch []history.Op) {
	end := all.lastEnd()
	durable := map[string]history.Op{} // the last write of each key that no loss has undone
	possible := map[string][]string{}
	for _, o := range ops {
		f := lossEffects[o.Kind]
		if f.minScope != scopeKeys || !f.write || o.Call > end {
			epoch = append(epoch, o)
			continue
		}
		acknowledged := o.Result == history.OK
		if o.Result == history.No || (acknowledged && !changedKey(o)) {
			continue
		}
		for _, key := range append([]string{o.Name}, otherKeys(o)...) {
			if _, known := durable[key]; !known {
				durable[key] = history.Op{}
			}
			if !acknowledged || all.mayUndo(o) {
				possible[key] = append(possible[key], o.Item)
			} else if o.N > durable[key].N {
				durable[key] = o
			}
		}
		if !acknowledged || o.Return > end { // it may still take effect
			if o.Kind == Swap { // the value that it expects is left out
				o.Kind = Put
			}
			epoch = append(epoch, asIndeterminate(o))
		}
	}
	for _, key := range slices.Sorted(maps.Keys(durable)) {
		epoch = append(epoch, history.Op{Kind: recoveredValue, Name: key, Items: append(possible[key], durable[key].Item),
			Call: end, Return: end, Result: history.OK})
	}
	return epoch
}

// resumeWatches inserts a Watch operation for each watch that has survived a loss.
func resumeWatches(ops []history.Op) (epoch []history.Op) {
	started := map[string]bool{}
	for _, o := range ops {
		if o.Kind == Watch || o.Kind == WatchResponse {
			client := fmt.Sprint(o.Process, " ", o.Client)
			if o.Kind == WatchResponse && !started[client] {
				begin := o
				begin.Kind = Watch
				begin.N, _, _ = parseEvent(o.Items[0])
				epoch = append(epoch, begin)
			}
			started[client] = true
		}
		epoch = append(epoch, o)
	}
	return epoch
}

// withoutDependents drops the operations that refer to an operation in undone.
func withoutDependents(ops, undone []history.Op) (epoch []history.Op) {
	type subject struct {
		kind, name, item string
		n                int64
	}
	gone := map[subject]bool{}
	for _, o := range undone {
		switch o.Kind {
		case Enqueue, SettingChange:
			gone[subject{o.Kind, o.Name, o.Item, 0}] = true
		case ScheduleRun:
			gone[subject{ScheduleRun, o.Name, o.Item, o.Fence}] = true
		case FilesPut:
			gone[subject{kind: FilesPut, n: o.N}] = true
		}
	}
	keepsOld := map[string]bool{}
	set := map[string]int64{} // since when each setting is surely in the store
	for _, o := range ops {
		dependent := false
		switch o.Kind {
		case Enqueue:
			o.Items = slices.DeleteFunc(slices.Clone(o.Items), func(dependency string) bool { return gone[subject{Enqueue, o.Name, dependency, 0}] })
		case RunAcked:
			dependent = gone[subject{ScheduleRun, o.Name, o.Item, o.Fence}]
		case FilesRead: // a machine keeps its version until it gets another one
			dependent = gone[subject{kind: FilesPut, n: o.N}]
		case RegistryView: // a cache keeps the old instances while they register again, and reports that it is stale
			list := o.Process + o.Name
			dependent = !o.Live && (keepsOld[list] || strings.Contains(o.Error, "recreated or restored"))
			keepsOld[list] = dependent
		case SettingChange:
			if o.Result == history.OK && set[o.Name] == 0 {
				set[o.Name] = o.Return
			}
		case SettingRead: // a program keeps its value while the store has none
			stored := set[o.Name] != 0 && set[o.Name] < o.Call
			dependent = !stored && gone[subject{SettingChange, o.Name, o.Item, 0}]
		}
		if !dependent {
			epoch = append(epoch, o)
		}
	}
	return epoch
}

// withNewHolders adapts ops to an epoch that starts at begin with rolled-back fences and leases. Holders whose Acquire
// was dropped are not checked, nor are the instances of processes that have exited. Each counter starts afresh.
func withNewHolders(ops []history.Op, begin int64) (epoch []history.Op) {
	acquired, running := map[holder]bool{}, map[string]bool{}
	for _, o := range ops {
		if o.Call > begin {
			running[o.Process] = true
			if o.Kind == Acquire && o.Result == history.OK {
				acquired[holderOf(o)] = true
			}
		}
	}
	for _, o := range ops {
		switch o.Kind {
		case HolderSample, Release, Lead, Write:
			if o.Call > begin && !acquired[holderOf(o)] {
				if o.Kind == Write && o.Result == history.OK {
					o.Kind = recoveredValue
				} else {
					o.Kind = heldDuringLoss
				}
			}
		case Register:
			if !running[o.Process] {
				o.Kind = registeredBeforeLoss
			}
		case Update, Deregister:
			if !running[o.Process] {
				continue
			}
		}
		epoch = append(epoch, o)
	}
	return withCounters(epoch)
}

// withCounters inserts each counter's previous value before its first write.
func withCounters(ops []history.Op) (epoch []history.Op) {
	known := map[string]bool{}
	for _, o := range ops {
		if o.Kind == Write && o.Result == history.OK && !known[o.Name] {
			known[o.Name] = true
			epoch = append(epoch, history.Op{Kind: recoveredValue, Name: o.Name, N: o.N - 1, Call: o.Call, Return: o.Call})
		}
		epoch = append(epoch, o)
	}
	return epoch
}

// allowRestoreWrites accounts for the writes of a restore by one transaction. Each setting may get a version. The plain
// keys that count the effects of earlier messages and runs may be deleted, or written once more.
func allowRestoreWrites(ops []history.Op, all losses) (allowed []history.Op) {
	rewrites := slices.DeleteFunc(slices.Clone(all), func(l loss) bool { return l.Name != ByTransaction })
	if len(rewrites) == 0 {
		return ops
	}
	end := rewrites.lastEnd()
	earlier := map[[2]string]bool{} // by Name and Item
	settings := map[string]bool{}
	for _, o := range ops {
		subject := [2]string{o.Name, o.Item}
		switch o.Kind {
		case Publish, ScheduleRun:
			if o.Call <= end {
				earlier[subject] = true
				o.Live = o.Live && o.Kind == ScheduleRun
			}
		case SettingRead: // a setting that the snapshot lacks gets a version that deletes it
			deleted := o.Item == Default && o.N > 0 && o.Return > rewrites[0].Call
			if deleted && strings.HasPrefix(o.Name, WipedPrefix) {
				continue
			}
		case Effect, RunAcked:
			if earlier[subject] {
				o.N = 1
			}
		case SettingChange:
			if !settings[o.Name] {
				settings[o.Name] = true
				for _, l := range rewrites {
					for range 1 + l.Fence {
						allowed = append(allowed, history.Op{Kind: SettingChange, Name: o.Name, Call: l.Call, Return: l.Return, Result: history.Unknown})
					}
				}
			}
		}
		allowed = append(allowed, o)
	}
	return allowed
}
