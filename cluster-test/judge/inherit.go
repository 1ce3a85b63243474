package judge

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/quorate/quorate/cluster-test/history"
)

// The kinds by which an era knows of the time before it. No process records them.
const (
	cameBack    = "came back"    // the key Name has one of the values in Items, where "" is none; or the counter Name has N
	heardBefore = "heard before" // like Hear, but the subscriber's position may have gone back since
	heldBefore  = "held before"  // a sign of a holder that has got its lock amid a loss

	registeredBefore = "registered before" // like Register, by a process that has ended; its lease may have come back
)

// inheritKeys replaces the earlier writes of each key by the values that it may have now.
func inheritKeys(ops []history.Op, all losses) (era []history.Op) {
	end := all.over()
	safe := map[string]history.Op{} // the last write of each key that no loss has undone
	perhaps := map[string][]string{}
	for _, o := range ops {
		f := fates[o.Kind]
		if f.from != ofKeys || !f.write || o.Call > end {
			era = append(era, o)
			continue
		}
		acknowledged := o.Result == history.OK
		if o.Result == history.No || (acknowledged && !writes(o)) {
			continue
		}
		for _, key := range append([]string{o.Name}, also(o)...) {
			if _, known := safe[key]; !known {
				safe[key] = history.Op{}
			}
			if !acknowledged || all.doubt(o) {
				perhaps[key] = append(perhaps[key], o.Item)
			} else if o.N > safe[key].N {
				safe[key] = o
			}
		}
		if !acknowledged || o.Return > end { // it may still take effect
			if o.Kind == Swap { // the value that it expects is left out
				o.Kind = Put
			}
			era = append(era, unanswered(o))
		}
	}
	for _, key := range slices.Sorted(maps.Keys(safe)) {
		era = append(era, history.Op{Kind: cameBack, Name: key, Items: append(perhaps[key], safe[key].Item), Call: end, Return: end, Result: history.OK})
	}
	return era
}

// resumeWatches gives a beginning to each watch that has outlived a loss.
func resumeWatches(ops []history.Op) (era []history.Op) {
	begun := map[string]bool{}
	for _, o := range ops {
		if o.Kind == Watch || o.Kind == Watched {
			client := fmt.Sprint(o.Process, " ", o.Client)
			if o.Kind == Watched && !begun[client] {
				begin := o
				begin.Kind = Watch
				begin.N, _, _ = parseEvent(o.Items[0])
				era = append(era, begin)
			}
			begun[client] = true
		}
		era = append(era, o)
	}
	return era
}

// withoutEchoes leaves out what refers to an operation that may be undone.
func withoutEchoes(ops, undone []history.Op) (era []history.Op) {
	type subject struct {
		kind, name, item string
		n                int64
	}
	gone := map[subject]bool{}
	for _, o := range undone {
		switch o.Kind {
		case Enqueue, Change:
			gone[subject{o.Kind, o.Name, o.Item, 0}] = true
		case Ran:
			gone[subject{Ran, o.Name, o.Item, o.Fence}] = true
		case FilesPut:
			gone[subject{kind: FilesPut, n: o.N}] = true
		}
	}
	keepsOld := map[string]bool{}
	set := map[string]int64{} // since when each setting is surely in the store
	for _, o := range ops {
		echo := false
		switch o.Kind {
		case Enqueue:
			o.Items = slices.DeleteFunc(slices.Clone(o.Items), func(need string) bool { return gone[subject{Enqueue, o.Name, need, 0}] })
		case Acked:
			echo = gone[subject{Ran, o.Name, o.Item, o.Fence}]
		case FilesRead: // a machine keeps its version until it gets another one
			echo = gone[subject{kind: FilesPut, n: o.N}]
		case Seen: // a copy keeps the old instances while they register again, and says so
			list := o.Process + o.Name
			echo = !o.Live && (keepsOld[list] || strings.Contains(o.Error, "recreated or restored"))
			keepsOld[list] = echo
		case Change:
			if o.Result == history.OK && set[o.Name] == 0 {
				set[o.Name] = o.Return
			}
		case Current: // a program keeps its value while the store has none
			stored := set[o.Name] != 0 && set[o.Name] < o.Call
			echo = !stored && gone[subject{Change, o.Name, o.Item, 0}]
		}
		if !echo {
			era = append(era, o)
		}
	}
	return era
}

// withNewHolders is for an era that begins at that time with older fences and leases. Holders whose Acquire is
// left out are not judged, nor are the instances of processes that have ended. Each counter begins anew.
func withNewHolders(ops []history.Op, begin int64) (era []history.Op) {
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
		case Look, Release, Lead, Write:
			if o.Call > begin && !acquired[holderOf(o)] {
				if o.Kind == Write && o.Result == history.OK {
					o.Kind = cameBack
				} else {
					o.Kind = heldBefore
				}
			}
		case Register:
			if !running[o.Process] {
				o.Kind = registeredBefore
			}
		case Update, Deregister:
			if !running[o.Process] {
				continue
			}
		}
		era = append(era, o)
	}
	return withCounters(era)
}

// withCounters says before the first write to each counter what that had.
func withCounters(ops []history.Op) (era []history.Op) {
	known := map[string]bool{}
	for _, o := range ops {
		if o.Kind == Write && o.Result == history.OK && !known[o.Name] {
			known[o.Name] = true
			era = append(era, history.Op{Kind: cameBack, Name: o.Name, N: o.N - 1, Call: o.Call, Return: o.Call})
		}
		era = append(era, o)
	}
	return era
}

// allowRewrites accounts for what a restore by one transaction writes. Each setting may get a version. The plain keys
// that count the effects of earlier messages and runs may be deleted, or written once more.
func allowRewrites(ops []history.Op, all losses) (allowed []history.Op) {
	rewrites := slices.DeleteFunc(slices.Clone(all), func(l loss) bool { return l.Name != ByTransaction })
	if len(rewrites) == 0 {
		return ops
	}
	end := rewrites.over()
	earlier := map[[2]string]bool{} // by Name and Item
	settings := map[string]bool{}
	for _, o := range ops {
		subject := [2]string{o.Name, o.Item}
		switch o.Kind {
		case Publish, Ran:
			if o.Call <= end {
				earlier[subject] = true
				o.Live = o.Live && o.Kind == Ran
			}
		case Current: // a setting that the snapshot lacks gets a version that deletes it
			deleted := o.Item == Default && o.N > 0 && o.Return > rewrites[0].Call
			if deleted && strings.HasPrefix(o.Name, Emptying) {
				continue
			}
		case Effect, Acked:
			if earlier[subject] {
				o.N = 1
			}
		case Change:
			if !settings[o.Name] {
				settings[o.Name] = true
				for _, l := range rewrites {
					for range 1 + l.Fence {
						allowed = append(allowed, history.Op{Kind: Change, Name: o.Name, Call: l.Call, Return: l.Return, Result: history.Unknown})
					}
				}
			}
		}
		allowed = append(allowed, o)
	}
	return allowed
}
