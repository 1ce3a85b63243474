package judge

import (
	"slices"
	"strings"

	"github.com/quorate/quorate/cluster-test/history"
)

// Dormant is the name of recipes that nobody uses after the first boot. As an operation kind, it is a sample of their
// keys: Items has each as key=value, and N is the revision of the last write.
const Dormant = "dormant"

// Leased is the Item of a sample of the dormant keys that have long leases.
const Leased = "leased"

// CorruptTail is the fault after which a single machine recovers by itself.
const CorruptTail = "corrupt WAL tail"

const ruleDormantUnchanged = "data that nobody uses stays as it was"

// DormantData checks the recipes named [Dormant]. The workloads would hide such a loss, since they soon write their keys
// again, and may repeat work after a restore.
//
// It requires:
//   - Their keys and values survive all faults, unless the store was rolled back or a flipped bit corrupted them.
//   - Keys on long leases survive too, unless an operator has replaced the data.
func DormantData(h []history.Op) Verdict {
	v := &Verdict{Counts: map[string]int{}}
	compareDormantSamples(v, h, "")
	if replaced := slices.ContainsFunc(h, func(o history.Op) bool { return o.Kind == Loss && o.Item != CorruptTail }); !replaced {
		compareDormantSamples(v, h, Leased)
	}
	return *v
}

func compareDormantSamples(v *Verdict, h []history.Op, item string) {
	samples := filter(h, func(o history.Op) bool { return o.Kind == Dormant && o.Item == item })
	if len(samples) < 2 {
		return
	}
	first, last := samples[0], samples[len(samples)-1]
	undone := slices.ContainsFunc(h, func(o history.Op) bool { return o.Kind == Loss && o.N < first.N })
	flipped := slices.ContainsFunc(flipsOf(h), func(f flip) bool { return f.Live || strings.Contains(f.Error, Dormant) })
	if undone || flipped {
		return
	}
	v.Counts["dormant keys that were read back"] += len(first.Items)
	if !slices.Equal(first.Items, last.Items) {
		v.addViolation(ruleDormantUnchanged, "%v, after %v", last, first)
	}
}
