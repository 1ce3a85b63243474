// Package rotate decides the steps by which the machines of a cluster get a new secret. It is pure: it knows
// secrets only by their fingerprints, and touches no disk and no network.
//
// A machine authenticates itself with its primary secret, and may also trust a secondary one. Two machines can connect
// while each trusts the other's primary. A rotation has three rounds, and no step disconnects two machines that take
// part.
//
// An interrupted rotation is not resumed with the same new secret, since a machine that is now excluded may have
// received it. The next rotation makes another secret, and starts from whatever state it finds.
package rotate

import "slices"

// Secrets are the fingerprints of one machine's secrets.
type Secrets struct {
	Primary   string `json:"shows"`
	Secondary string `json:"also_trusts,omitempty"`
}

func (s Secrets) trusts(secret string) bool { return s.Primary == secret || s.Secondary == secret }

// A Machine is the last observed state of one machine.
type Machine struct {
	Secrets
	Ready    bool // the machine is reachable, and ready to serve requests
	Excluded bool // by the operator
}

// A Kind is the type of a Step.
type Kind string

const (
	Trust Kind = "trust" // round 1: the new secret replaces the machine's secondary
	Use   Kind = "use"   // round 2: the machine swaps its primary and secondary
	Drop  Kind = "drop"  // round 3: it drops its secondary
	Wait  Kind = "wait"  // nothing may change, because the machine is not ready
	Stuck Kind = "stuck" // the machine does not trust the caller's secret
	Done  Kind = "done"  // all machines that take part have only the new secret
)

// A Step is one thing to do. Machine is an index; it means nothing for Done.
type Step struct {
	Kind    Kind
	Machine int
}

// Next returns the next step towards newSecret. own is the primary of the caller's machine. Of the machines that could
// take the step, Next chooses the first.
func Next(all []Machine, own, newSecret string) Step {
	first := func(match func(Machine) bool) int {
		return slices.IndexFunc(all, func(m Machine) bool { return !m.Excluded && match(m) })
	}
	if i := first(func(m Machine) bool { return !m.Ready }); i >= 0 {
		return Step{Wait, i}
	}
	distrusts := first(func(m Machine) bool { return !m.trusts(newSecret) })
	usesOld := first(func(m Machine) bool { return m.Primary != newSecret })
	switch {
	case usesOld < 0:
		if i := first(func(m Machine) bool { return m.Secondary != "" }); i >= 0 {
			return Step{Drop, i}
		}
		return Step{Kind: Done}
	case distrusts < 0:
		return Step{Use, usesOld}
	}
	// A machine holds only two secrets, so all must have the same primary before their secondary is replaced.
	if i := first(func(m Machine) bool { return !m.trusts(own) }); i >= 0 {
		return Step{Stuck, i}
	}
	if i := first(func(m Machine) bool { return m.Primary != own }); i >= 0 {
		return Step{Use, i}
	}
	return Step{Trust, distrusts}
}

// Apply returns a machine's secrets after a step. Only Trust uses newSecret. Apply works both on
// fingerprints and on the secrets themselves. ok is false if the step does not apply.
func Apply(s Secrets, k Kind, newSecret string) (_ Secrets, ok bool) {
	switch {
	case k == Trust && newSecret != "" && newSecret != s.Primary:
		return Secrets{s.Primary, newSecret}, true
	case k == Use && s.Secondary != "":
		return Secrets{s.Secondary, s.Primary}, true
	case k == Drop:
		return Secrets{Primary: s.Primary}, true
	}
	return s, false
}
