package diagnosis

import "slices"

// LocalFault describes a local cause of timeouts, or returns "" if the cause may lie elsewhere. stalled means that
// requests are stuck in the local member.
func (f Facts) LocalFault(stalled bool) string {
	if at := slices.IndexFunc(f.Urgent, withCode("no-descriptors")); at >= 0 {
		return f.Urgent[at].What
	}
	if f.Starvation == Starved {
		return "this process gets too little CPU time"
	}
	servesItself := f.Running && f.Phase == Running && !f.Proxy.Active
	if !servesItself {
		return ""
	}
	onlyVoter := f.Member.Leader != 0 && f.Member.Leader == f.Member.ID && f.tallyVoters().voters == 1
	if stalled || onlyVoter {
		return "the member in this process is slow to respond: it is waiting for this machine's disk or CPUs"
	}
	return ""
}
