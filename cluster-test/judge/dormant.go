package judge

import (
	"slices"
	"strings"

	"github.com/quorate/quorate/cluster-test/history"
)

// Dormant is the name of recipes that nobody uses after the first boot. As a kind, it is a look at their keys: Items
// has each as key=value, and N is the revision of the last write.
const Dormant = "dormant"

// Leased is the Item of a look at the dormant keys that have long leases.
const Leased = "leased"

// CorruptTail is the fault after which a single machine recovers by itself.
const CorruptTail = "corrupt WAL tail"

const staysAsItWas = "data that nobody uses stays as it was"

// Untouched judges the recipes named [Dormant]. The workloads would hide such a loss, since they soon write their keys
// again, and may repeat work after a restore.
//
// It demands:
//   - Their keys and values outlast all faults, unless the store went back to an earlier revision, or a bit hit them.
//   - Keys on long leases do so too, unless an operator has replaced the data.
func Untouched(h []history.Op) Verdict {
	v := &Verdict{Counts: map[string]int{}}
	compareLooks(v, h, "")
	if replaced := slices.ContainsFunc(h, func(o history.Op) bool { return o.Kind == Loss && o.Item != CorruptTail }); !replaced {
		compareLooks(v, h, Leased)
	}
	return *v
}

func compareLooks(v *Verdict, h []history.Op, item string) {
	looks := choose(h, func(o history.Op) bool { return o.Kind == Dormant && o.Item == item })
	if len(looks) < 2 {
		return
	}
	first, last := looks[0], looks[len(looks)-1]
	undone := slices.ContainsFunc(h, func(o history.Op) bool { return o.Kind == Loss && o.N < first.N })
	flipped := slices.ContainsFunc(flipsOf(h), func(f flip) bool { return f.Live || strings.Contains(f.Error, Dormant) })
	if undone || flipped {
		return
	}
	v.Counts["dormant keys that were read back"] += len(first.Items)
	if !slices.Equal(first.Items, last.Items) {
		v.broken(staysAsItWas, "%v, after %v", last, first)
	}
}
