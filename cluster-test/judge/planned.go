package judge

import (
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/cluster-test/history"
)

// The kinds of the workload planned, and of its operator.
const (
	// Use is a call, or the end of something that should never end. Item is the path to the node, and Name the call.
	Use = "use"
	// Maintenance is a planned operation. Item is its name, and Items are the machines that it stops or takes out.
	Maintenance = "maintenance"
)

const (
	// Ended begins the error of a Use that should never have ended.
	Ended = "it has ended"
	// PairedSecret is the operation that reopens all connections, so that calls in flight may fail.
	PairedSecret = "change paired secret"
)

const (
	healthyStall = 500 * time.Millisecond // the longest stall of a process that counts as healthy: half an election timeout
	afterStall   = 5 * time.Second        // the leases that a stall has cost have expired by then
)

// within reports whether o overlaps with period, or with that much time after it.
func within(o, period history.Op, after time.Duration) bool {
	return period.Call <= o.End() && o.Call <= period.End()+int64(after)
}

// Planned requires that no call fails on a machine while others are maintained. Unlike the other checkers it forgives
// no error, except those that docs/guarantees.md lists, and those on a real host that was too busy.
func Planned(h []history.Op) Verdict {
	v := newVerdict(h)
	var operations, stalls []history.Op
	for _, o := range h {
		switch {
		case o.Kind == Maintenance:
			operations = append(operations, o)
			v.Counts["planned: "+o.Item]++
		case o.Kind == Slow, o.Kind == Stall && o.End()-o.Call > int64(healthyStall):
			stalls = append(stalls, o)
		}
	}
	onMaintained := func(o history.Op) bool {
		machine, _, _ := strings.Cut(o.Process, ".")
		return slices.ContainsFunc(operations, func(m history.Op) bool { return within(o, m, 0) && slices.Contains(m.Items, machine) })
	}
	stalls = slices.DeleteFunc(stalls, onMaintained)
	for _, o := range h {
		if o.Kind != Use {
			continue
		}
		switch {
		case o.Result == history.OK:
			v.Operations++
		case onMaintained(o):
			v.Counts["planned: errors on the maintained machine"]++
		case !strings.HasPrefix(o.Error, Ended) && slices.ContainsFunc(operations, func(m history.Op) bool {
			return strings.HasPrefix(m.Item, PairedSecret) && within(o, m, 0)
		}):
			v.Counts["planned: calls that failed in a change of a paired secret"]++
		case slices.ContainsFunc(stalls, func(s history.Op) bool { return within(o, s, afterStall) }):
			v.Counts["planned: errors while the host was too busy"]++
		default:
			during := "no operation"
			for _, m := range operations {
				if m.Call <= o.End() && m.Items == nil {
					during = m.Item
				}
			}
			v.Counts["planned: errors after "+during+", in "+o.Name+" by "+o.Item]++
			v.addViolation("planned operations go unnoticed on the other machines", "after the start of %s: %v", during, o)
		}
	}
	return *v
}
