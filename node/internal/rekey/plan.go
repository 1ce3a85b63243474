package rekey

import "slices"

// This file decides the steps by which the machines of a cluster get a new secret. It is pure: it knows secrets only by
// their fingerprints, and touches no disk and no network.
//
// A machine authenticates itself with its primary secret, and may also trust a secondary one. Two machines can connect
// while each trusts the other's primary. A rotation has three rounds, and no step disconnects two machines that take
// part.
//
// An interrupted rotation is not resumed with the same new secret, since a machine that is now excluded may have
// received it. The next rotation makes another secret, and starts from whatever state it finds.

// A secretPair holds the fingerprints of one machine's secrets.
type secretPair struct {
	Primary   string `json:"shows"`
	Secondary string `json:"also_trusts,omitempty"`
}

func (s secretPair) trusts(secret string) bool { return s.Primary == secret || s.Secondary == secret }

// A machineState is the last observed state of one machine.
type machineState struct {
	secretPair
	Ready    bool // the machine is reachable, and ready to serve requests
	Excluded bool // by the operator
}

// A stepKind is the type of a plannedStep.
type stepKind string

const (
	stepTrust stepKind = "trust" // round 1: the new secret replaces the machine's secondary
	stepUse   stepKind = "use"   // round 2: the machine swaps its primary and secondary
	stepDrop  stepKind = "drop"  // round 3: it drops its secondary
	stepWait  stepKind = "wait"  // nothing may change, because the machine is not ready
	stepStuck stepKind = "stuck" // the machine does not trust the caller's secret
	stepDone  stepKind = "done"  // all machines that take part have only the new secret
)

// A plannedStep is one thing to do. Machine is an index; it means nothing for stepDone.
type plannedStep struct {
	Kind    stepKind
	Machine int
}

// nextStep returns the next step towards newSecret. own is the primary of the caller's machine. Of the machines that
// could take the step, nextStep chooses the first.
func nextStep(all []machineState, own, newSecret string) plannedStep {
	first := func(match func(machineState) bool) int {
		return slices.IndexFunc(all, func(m machineState) bool { return !m.Excluded && match(m) })
	}
	if i := first(func(m machineState) bool { return !m.Ready }); i >= 0 {
		return plannedStep{stepWait, i}
	}
	distrusts := first(func(m machineState) bool { return !m.trusts(newSecret) })
	usesOld := first(func(m machineState) bool { return m.Primary != newSecret })
	switch {
	case usesOld < 0:
		if i := first(func(m machineState) bool { return m.Secondary != "" }); i >= 0 {
			return plannedStep{stepDrop, i}
		}
		return plannedStep{Kind: stepDone}
	case distrusts < 0:
		return plannedStep{stepUse, usesOld}
	}
	// A machine holds only two secrets, so all must have the same primary before their secondary is replaced.
	if i := first(func(m machineState) bool { return !m.trusts(own) }); i >= 0 {
		return plannedStep{stepStuck, i}
	}
	if i := first(func(m machineState) bool { return m.Primary != own }); i >= 0 {
		return plannedStep{stepUse, i}
	}
	return plannedStep{stepTrust, distrusts}
}

// secretsAfter returns a machine's secrets after a step. Only stepTrust uses newSecret. It works both on
// fingerprints and on the secrets themselves. ok is false if the step does not apply.
func secretsAfter(s secretPair, k stepKind, newSecret string) (_ secretPair, ok bool) {
	switch {
	case k == stepTrust && newSecret != "" && newSecret != s.Primary:
		return secretPair{s.Primary, newSecret}, true
	case k == stepUse && s.Secondary != "":
		return secretPair{s.Secondary, s.Primary}, true
	case k == stepDrop:
		return secretPair{Primary: s.Primary}, true
	}
	return s, false
}
