package diagnosis

import (
	"slices"
	"strings"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/internal/problem"
)

// refineAdvice replaces the generic advice to start missing machines, where the node knows better. The codes stay,
// since programs and alerts rely on them.
func (f Facts) refineAdvice(ps []problem.Problem) []problem.Problem {
	ps = f.addSecretMismatch(ps)
	if f.Driver == nil || f.Phase == Stopped {
		return ps
	}
	if f.Paired {
		f.advisePaired(ps)
	}
	f.adviseMissing(ps)
	return ps
}

// advisePaired replaces the advice that names a configuration or a secret file. A paired machine has neither.
func (f Facts) advisePaired(ps []problem.Problem) {
	var code string
	switch newer, older := SecretMismatches(f.Driver.Nodes); {
	case newer != nil:
		code = "this machine's secret was replaced: run peer invite on " + newer[0] + ", then peer accept CODE on this machine"
	case older != nil:
		them := strings.Join(older, ", ")
		code = "this machine has the new secret: run peer invite here, then peer accept CODE on " + them + "; if " + them + " should stay out, switch it off"
	}
	var general string
	for i := range ps {
		switch p := &ps[i]; {
		case p.Code == "no-cluster":
			p.Do = `switch on a paired machine that has the data; if none has it any more, see "All machines are lost" in docs/recovery.md; ` +
				"to run standalone without that data: peer unpair"
		case code == "":
		case p.Code == "other-secret":
			general = p.Do
			p.Do = code
		case p.Do == general || p.Code == "seed-other-secret":
			p.Do = code
		}
	}
}

// adviseMissing names the cause if the missing machines run, and the take-over if they may be lost.
func (f Facts) adviseMissing(ps []problem.Problem) {
	blackHole := slices.IndexFunc(ps, func(p problem.Problem) bool { return p.Code == "seed-"+string(rules.FaultLarge) })
	for i := range ps {
		switch p := &ps[i]; {
		case blackHole >= 0 && f.blamesAbsence(p.Code, ps):
			p.Do = ps[blackHole].What + ": " + ps[blackHole].Do
		case p.Code == "no-quorum":
			p.Do = f.appendTakeOverAdvice(p.Do)
		}
	}
}

// blamesAbsence reports whether the problem with that code has no better cause than that machines are unreachable.
func (f Facts) blamesAbsence(code string, ps []problem.Problem) bool {
	otherSecret := slices.ContainsFunc(ps, withCode("other-secret")) // see addSecretMismatch
	switch code {
	case "voter-missing", "learner-missing", "voters-missing", "quorum-missing", "leader-missing", "removal-waits":
		return true
	case "members-silent":
		return !otherSecret
	case "no-quorum":
		t := f.tallyVoters()
		return !otherSecret && !t.hasMajority() && len(t.absent) > 0
	}
	return false
}

// appendTakeOverAdvice adds the take-over to the advice of a node that has the data, while most voters are unreachable.
func (f Facts) appendTakeOverAdvice(do string) string {
	if t := f.tallyVoters(); !f.Running || !f.Driver.State.Member || t.hasMajority() {
		return do
	}
	for _, m := range f.List {
		lost := f.node(m)
		switch {
		case m.Learner || lost == nil || lost.Responds:
		case lost.RPCFault != rules.FaultSilent && lost.RPCFault != rules.FaultNone:
			return do // it runs
		case slices.ContainsFunc(f.Driver.Nodes, func(x bootstrap.NodeStatus) bool { return x.Responds && x.Founder.RPC == lost.RPCAddr }):
			return nodeName(*lost) + " runs without its data, as after a new disk; start the other voters, if there are any; else " + f.adviseTakeOver()
		}
	}
	return do + "; if they are permanently lost, " + f.adviseTakeOver()
}

// adviseTakeOver returns how to continue without the unreachable machines. It applies the same rule as the command.
func (f Facts) adviseTakeOver() string {
	return takeOverAdvice(f.Driver.MayTakeOver(rules.TakeOverRequest{After: rules.LostAfter}).Refusal)
}

// takeOverAdvice names a take-over only where it would be accepted, or after the step that makes it so.
func takeOverAdvice(refusal *rules.Reason) string {
	const here = "continue with this machine's data: peer take-over"
	switch {
	case refusal == nil:
		return here
	case refusal.Cure != "":
		return refusal.Cure
	case refusal.Code == "take-over-start-alone":
		return "set start_alone: true here and on each of them, restart this node, wait a minute, and " + here
	}
	return "switch the lost machines off, wait a minute, and see how to continue: peer status"
}
