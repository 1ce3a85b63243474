package judge

import "github.com/quorate/quorate/cluster-test/history"

// Work records the activity of a program that a peer command runs. It lasts until the program was last seen
// working. Live: the activity is that of the program's child.
const Work = "work"

// Commands checks programs that peer runs while it holds a lock, a permit or a job.
//
// It requires:
//   - A program that peer lock, semaphore, election run, schedule run or queue receive ran has exited
//     before the next holder's program starts. So has its child in another session.
func Commands(h []history.Op) Verdict {
	v := newVerdict(h)
	names, ops := groupByName(h, func(o history.Op) bool { return o.Kind == Work })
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
				// A killed process's Return is its last heartbeat, or 0 if it had none.
				if o.Fence < next.Fence && o.Return > next.Call && !inStall(stalls, next.Call) {
					v.addViolation("what a command started is over before the next holder's command begins", "%s: %v, during %v", name, next, o)
				}
			}
		}
	}
	return *v
}
