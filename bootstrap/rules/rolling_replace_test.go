package rules_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/quorate/quorate/bootstrap/rules"
)

// replacement is a cluster in a rolling replacement. Each machine is replaced as soon as SafeToContinue holds for the
// previous one.
type replacement struct {
	memberWorld
	last int // the machine that was exchanged last; -1 if none was
	left int // how many more are exchanged
}

// canProceed reports whether SafeToContinue holds for machine i, with the current member list or any that it may still
// see.
func (r *replacement) canProceed(i int) bool {
	b := &r.machines[i]
	if b.data != 2 || !b.member {
		return false // it has answered no read
	}
	for _, known := range r.lists[b.ver:] {
		l := allNodes.list(known)
		for k, e := range known {
			j := r.holder(e.id)
			l[k].UpToDate = j >= 0 && r.machines[j].up && r.machines[j].data == 2
		}
		if rules.SafeToContinue(l, rules.RaftID(b.id), int(r.key)) {
			return true
		}
	}
	return false
}

// replace puts a machine with an empty disk in the place of i, at its address or at a new one.
func (r replacement) replace(i int, moves bool) replacement {
	b := r.machines[i]
	r.machines[i] = machine{up: true, node: b.node + heirOf, addr: b.addr, cluster: true}
	if moves {
		r.machines[i].addr += heirOf
	}
	r.last, r.left = i, r.left-1
	return r
}

// A rolling replacement may continue with one of five voters down, but not with two.
func TestSafeToGoOnWithoutOne(t *testing.T) {
	t.Parallel()
	l := make([]rules.ListEntry, 5)
	for i := range l {
		l[i] = rules.ListEntry{ID: rules.RaftID(i + 1), UpToDate: i > 0}
	}
	if !rules.SafeToContinue(l, 5, 5) {
		t.Error("one is off, and no other one may go")
	}
	l[1].UpToDate = false
	if rules.SafeToContinue(l, 5, 5) {
		t.Error("two are off, and a third one may go")
	}
}

// Two machines with one vote form their cluster as two voters. Until one has given up its vote, both are needed.
func TestSurplusVoterIsNotSettled(t *testing.T) {
	l := []rules.ListEntry{{ID: 1, UpToDate: true}, {ID: 2, UpToDate: true}}
	if rules.SafeToContinue(l, 1, 1) || !rules.SafeToContinue(l, 1, 2) {
		t.Error("two voters are settled exactly if two are wanted")
	}
}

// TestSafeToGoOn exchanges the machines of clusters of every size, in each order, while nodes and leaders act in each
// order too. The quorum must never be lost permanently, and in the end every member must say that the next machine may
// go. Clusters with one or two voters only have to come to that end: they lose their quorum with any voter's disk.
func TestSafeToGoOn(t *testing.T) {
	calm := events{lists: 1 << 20, calm: true}
	for _, size := range []struct{ machines, founders, voters, exchanged int }{
		{3, 3, 3, 3}, {4, 3, 3, 3}, {5, 3, 3, 3}, {4, 4, 4, 3}, {5, 4, 4, 3}, {5, 5, 5, 3}, {6, 5, 5, 3},
		{1, 1, 1, 0}, {2, 1, 1, 0}, {2, 2, 2, 0}, {3, 2, 2, 0}, {2, 1, 3, 0}, {3, 1, 3, 0}, {4, 3, 5, 0}, {5, 3, 5, 0},
	} {
		name := fmt.Sprintf("%d machines, %d formed it, %d are to vote", size.machines, size.founders, size.voters)
		t.Run(name, func(t *testing.T) {
			start := replacement{formedOf(size.machines, size.founders, uint8(size.voters)), -1, size.exchanged}
			type state struct {
				replacement
				from int
				what string
			}
			all, seen := []state{{start, -1, "begins"}}, map[string]bool{}
			fail := func(at int, why string) {
				t.Helper()
				end := all[at].String()
				var l []string
				for ; at >= 0; at = all[at].from {
					l = append(l, all[at].what)
				}
				slices.Reverse(l)
				t.Fatalf("%s:\n   %s\n%s", why, strings.Join(l, "\n   "), end)
			}
			limit := maxStates(t, 20000)
			for at := 0; at < len(all) && (limit == 0 || len(all) < limit); at++ {
				r := all[at].replacement
				if !r.isRecoverable() {
					fail(at, "the quorum is lost")
				}
				add := func(x replacement, what string) {
					x.memberWorld = x.normalize()
					if k := fmt.Sprint(x.text(), x.last, x.left); !seen[k] {
						seen[k] = true
						all = append(all, state{x, at, what})
					}
				}
				steps := allNodes.successors(&r.memberWorld, &calm)
				for _, f := range steps {
					add(replacement{f.w, r.last, r.left}, f.what)
				}
				if len(steps) == 0 {
					for i := range r.n {
						on := r.at(r.machines[i].id) >= 0
						if on && !r.canProceed(i) {
							fail(at, fmt.Sprintf("%c waits for ever", 'a'+i))
						}
					}
				}
				if r.left == 0 || (r.last >= 0 && !r.canProceed(r.last)) {
					continue
				}
				for i := range r.n {
					if r.machines[i].node > 3*heirOf {
						continue
					}
					add(r.replace(i, false), fmt.Sprintf("%c is exchanged", 'a'+i))
					add(r.replace(i, true), fmt.Sprintf("%c is exchanged by one with another address", 'a'+i))
				}
			}
			t.Log(len(all), "states")
		})
	}
}
