//go:build full

package rekey

import (
	"slices"
	"testing"
)

const maxMachines = 4

// A modelState holds the secrets of all machines, and the running call.
type modelState struct {
	secrets  [maxMachines]secretPair
	caller   int
	excluded uint // one bit for each machine
	call     int  // its new secret is names[call]
	steps    int
}

var modelSecrets = []string{"old", "b", "c", "d"}

func canConnect(a, b secretPair) bool { return a.trusts(b.Primary) && b.trusts(a.Primary) }

// observe returns what the caller finds while the machines in off are off. Place i has machine (i+turn) % n.
func (w modelState) observe(n, turn int, off uint) []machineState {
	all := make([]machineState, n)
	for i := range all {
		at := (i + turn) % n
		all[i].Excluded = w.excluded>>at&1 == 1
		if off>>at&1 == 0 && canConnect(w.secrets[at], w.secrets[w.caller]) {
			all[i].secretPair, all[i].Ready = w.secrets[at], true
		}
	}
	return all
}

// TestSearch visits every state of three calls on up to three machines, and of two calls on four. Any machine may be
// next in a round, and any may be down at any moment. A call may be killed after each step, and any machine then makes
// the next call, excluding any set of others. An excluded machine may be back for that call.
func TestSearch(t *testing.T) {
	for n := 1; n <= maxMachines; n++ {
		seen, ended := map[modelState]bool{}, 0
		var visit func(w modelState)
		callAgain := func(w modelState) {
			for caller := range n {
				for without := range uint(1) << n {
					if without>>caller&1 == 0 && w.call+1 < len(modelSecrets)-n/maxMachines {
						visit(modelState{secrets: w.secrets, caller: caller, excluded: without, call: w.call + 1})
					}
				}
			}
		}
		visit = func(w modelState) {
			if seen[w] {
				return
			}
			seen[w] = true
			own, newSecret := w.secrets[w.caller].Primary, modelSecrets[w.call]
			in := func(i int) bool { return w.excluded>>i&1 == 0 }
			if w.steps > 4*n-1 {
				t.Fatalf("the call does not end: %+v", w)
			}
			for i := range n {
				if s := nextStep(w.observe(n, 0, 1<<i), own, newSecret); in(i) && s.Kind != stepWait {
					t.Fatalf("machine %d is off and was not named, and the call continues with %v: %+v", i, s, w)
				}
			}
			for turn := range n {
				s := nextStep(w.observe(n, turn, 0), own, newSecret)
				if other := nextStep(w.observe(n, turn, w.excluded), own, newSecret); other != s {
					t.Fatalf("machines that are left out change the step from %v to %v: %+v", s, other, w)
				}
				at := (s.Machine + turn) % n
				switch s.Kind {
				case stepDone:
					ended++
					for i, has := range w.secrets[:n] {
						if (in(i) && has != (secretPair{Primary: newSecret})) || (!in(i) && has.trusts(newSecret)) {
							t.Fatalf("the call is done, and machine %d has %v: %+v", i, has, w)
						}
					}
					continue
				case stepWait:
					if !in(at) || canConnect(w.secrets[at], w.secrets[w.caller]) || w.steps > 0 {
						t.Fatalf("the call waits for machine %d: %+v", at, w)
					}
					continue
				}
				next, ok := w, false
				next.steps++
				if next.secrets[at], ok = secretsAfter(w.secrets[at], s.Kind, newSecret); !ok || !in(at) {
					t.Fatalf("%v does not apply to machine %d: %+v", s.Kind, at, w)
				}
				for i := range n {
					if in(i) && canConnect(w.secrets[i], w.secrets[at]) && !canConnect(next.secrets[i], next.secrets[at]) {
						t.Fatalf("%v on machine %d disconnects it from machine %d: %+v", s.Kind, at, i, w)
					}
				}
				visit(next)
			}
			if !seen[modelState{secrets: w.secrets, call: -w.call}] { // the next call depends on nothing else
				seen[modelState{secrets: w.secrets, call: -w.call}] = true
				callAgain(w)
			}
		}
		var start modelState
		copy(start.secrets[:], slices.Repeat([]secretPair{{Primary: modelSecrets[0]}}, n))
		callAgain(start)
		if ended == 0 {
			t.Errorf("no call on %d machines ends", n)
		}
		t.Logf("%d machines: %d states", n, len(seen))
	}
}

// With user-provided certificates, a machine responds whatever its secret is.
func TestStuck(t *testing.T) {
	all := []machineState{{secretPair: secretPair{Primary: "a"}, Ready: true}, {secretPair: secretPair{Primary: "b"}, Ready: true}}
	if s := nextStep(all, "a", "c"); s != (plannedStep{stepStuck, 1}) {
		t.Errorf("got %v", s)
	}
}
