package rotate

import (
	"slices"
	"testing"
)

const maxMachines = 4 // machines

// A world is the secrets of all machines, and the call that runs.
type world struct {
	has     [maxMachines]Secrets
	caller  int
	without uint // one bit for each machine
	call    int  // its new secret is names[call]
	steps   int
}

var names = []string{"old", "b", "c", "d"}

func canConnect(a, b Secrets) bool { return a.trusts(b.Primary) && b.trusts(a.Primary) }

// observe returns what the caller finds while the machines in off are off. Place i has machine (i+turn) % n.
func (w world) observe(n, turn int, off uint) []Machine {
	all := make([]Machine, n)
	for i := range all {
		at := (i + turn) % n
		all[i].Excluded = w.without>>at&1 == 1
		if off>>at&1 == 0 && canConnect(w.has[at], w.has[w.caller]) {
			all[i].Secrets, all[i].Ready = w.has[at], true
		}
	}
	return all
}

// TestSearch visits every state of three calls on up to three machines, and of two calls on four.
// Any machine may be the next in a
// round, and any may be off at any moment. A call may be killed after each step, and any machine then makes the
// next call, without any set of others. A machine that was left out may be back for that call.
func TestSearch(t *testing.T) {
	for n := 1; n <= maxMachines; n++ {
		seen, ended := map[world]bool{}, 0
		var visit func(w world)
		callAgain := func(w world) {
			for caller := range n {
				for without := range uint(1) << n {
					if without>>caller&1 == 0 && w.call+1 < len(names)-n/maxMachines {
						visit(world{has: w.has, caller: caller, without: without, call: w.call + 1})
					}
				}
			}
		}
		visit = func(w world) {
			if seen[w] {
				return
			}
			seen[w] = true
			own, newSecret := w.has[w.caller].Primary, names[w.call]
			in := func(i int) bool { return w.without>>i&1 == 0 }
			if w.steps > 4*n-1 {
				t.Fatalf("the call does not end: %+v", w)
			}
			for i := range n {
				if s := Next(w.observe(n, 0, 1<<i), own, newSecret); in(i) && s.Kind != Wait {
					t.Fatalf("machine %d is off and was not named, and the call goes on with %v: %+v", i, s, w)
				}
			}
			for turn := range n {
				s := Next(w.observe(n, turn, 0), own, newSecret)
				if other := Next(w.observe(n, turn, w.without), own, newSecret); other != s {
					t.Fatalf("machines that are left out change the step from %v to %v: %+v", s, other, w)
				}
				at := (s.Machine + turn) % n
				switch s.Kind {
				case Done:
					ended++
					for i, has := range w.has[:n] {
						if (in(i) && has != (Secrets{Primary: newSecret})) || (!in(i) && has.trusts(newSecret)) {
							t.Fatalf("the call is done, and machine %d has %v: %+v", i, has, w)
						}
					}
					continue
				case Wait:
					if !in(at) || canConnect(w.has[at], w.has[w.caller]) || w.steps > 0 {
						t.Fatalf("the call waits for machine %d: %+v", at, w)
					}
					continue
				}
				next, ok := w, false
				next.steps++
				if next.has[at], ok = Apply(w.has[at], s.Kind, newSecret); !ok || !in(at) {
					t.Fatalf("%v does not apply to machine %d: %+v", s.Kind, at, w)
				}
				for i := range n {
					if in(i) && canConnect(w.has[i], w.has[at]) && !canConnect(next.has[i], next.has[at]) {
						t.Fatalf("%v on machine %d parts it from machine %d: %+v", s.Kind, at, i, w)
					}
				}
				visit(next)
			}
			if !seen[world{has: w.has, call: -w.call}] { // the next call depends on nothing else
				seen[world{has: w.has, call: -w.call}] = true
				callAgain(w)
			}
		}
		var start world
		copy(start.has[:], slices.Repeat([]Secrets{{Primary: names[0]}}, n))
		callAgain(start)
		if ended == 0 {
			t.Errorf("no call on %d machines ends", n)
		}
		t.Logf("%d machines: %d states", n, len(seen))
	}
}

// With certificates of the user's own, a machine answers whatever its secret is.
func TestStuck(t *testing.T) {
	all := []Machine{{Secrets: Secrets{Primary: "a"}, Ready: true}, {Secrets: Secrets{Primary: "b"}, Ready: true}}
	if s := Next(all, "a", "c"); s != (Step{Stuck, 1}) {
		t.Errorf("got %v", s)
	}
}
