package judge

import "github.com/quorate/quorate/cluster-test/history"

// Work is the kind for the work of a program that a command of peer runs. It lasts until the
// program was last seen working. Live: it is a child of that program.
const Work = "work"

// Commands judges programs that peer runs while it holds something.
//
// It demands:
//   - A program that peer lock, semaphore, election run, schedule run or queue receive ran is over
//     before the next holder's program begins. So is its child in another session.
func Commands(h []history.Op) Verdict {
	v := newVerdict(h)
	names, ops := byName(h, func(o history.Op) bool { return o.Kind == Work })
	var stalls []history.Op
	for _, o := range h {
		if o.Kind == Stall {
			stalls = append(stalls, o)
		}
	}
	for _, name := range names {
		for _, o := range ops[name] {
			v.count(o)
			for _, next := range ops[name] {
				// A process that was killed is seen last at its last beat, and has no end only if it had none.
				if o.Fence < next.Fence && o.Return > next.Call && !stalled(stalls, next.Call) {
					v.broken("what a command started is over before the next holder's command begins", "%s: %v, during %v", name, next, o)
				}
			}
		}
	}
	return *v
}
