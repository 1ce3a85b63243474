package node

import (
	"slices"
	"time"

	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/internal/observe"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node/internal/diagnosis"
	"github.com/quorate/quorate/node/internal/env"
	"github.com/quorate/quorate/node/internal/mask"
)

// MachineProblems are the current problems of another machine, as its own Status has them. A problem arrives
// here some seconds after it began, and its texts may be a minute old.
type MachineProblems struct {
	ID   string `json:"id"`   // the node ID
	Name string `json:"name"` // the display name; the ID if that is not known
	// Known is false if the machine has not reported its problems. That is no problem in itself.
	Known    bool      `json:"known"`
	Problems []Problem `json:"problems"`       // up to eight; their advice is for that machine. Never nil
	More     int       `json:"more,omitempty"` // how many were left out

	// Healed is that machine's Status.Healed.
	Healed *time.Time `json:"healed,omitempty"`
}

// A HungCallback stands for the callbacks of one recipe in one process that still run more than a TTL after
// their contexts were cancelled. Its machine has the problem callback-hung.
type HungCallback struct {
	Kind    string    `json:"kind"`    // of the recipe: queue, topic, schedule, lock, semaphore, election, service, setting, table or files
	Name    string    `json:"name"`    // of the recipe
	Machine string    `json:"machine"` // the name of its node
	Owner   string    `json:"owner"`   // the process, as in recipes.Options.Owner
	Count   int       `json:"count"`   // how many hang
	Since   time.Time `json:"since"`   // when the context of the oldest was cancelled, by this machine's clock
}

// A SiteProblem is a problem with the machines that have it.
type SiteProblem struct {
	Problem Problem
	Here    bool     // this node has it
	Others  []string // the names of the other machines that have it
}

// SiteProblems returns the problems of all machines for display, this node's first. A problem that several
// machines have in the same words is listed once.
func (s Status) SiteProblems() (all []SiteProblem) {
	for _, p := range s.Problems {
		all = append(all, SiteProblem{Problem: p, Here: true})
	}
	for _, m := range s.Others {
		for _, p := range m.Problems {
			at := slices.IndexFunc(all, func(known SiteProblem) bool { return known.Problem == p })
			if at < 0 {
				at = len(all)
				all = append(all, SiteProblem{Problem: p})
			}
			all[at].Others = append(all[at].Others, m.Name)
		}
	}
	return all
}

// Where names the other machines in a few words, such as "box2, box3".
func (p SiteProblem) Where() string {
	const maxNames = 5
	return problem.JoinAbbreviated(p.Others, maxNames)
}

// masked returns the status without what m hides.
func (s Status) masked(m mask.Mask) Status {
	s.Problems, s.Others, s.Hung = m.Problems(s.Problems), slices.Clone(s.Others), slices.Clone(s.Hung)
	for i, other := range s.Others {
		s.Others[i].Problems = m.Problems(other.Problems)
	}
	for i, h := range s.Hung {
		if h.Kind == "lock" {
			s.Hung[i].Name = m.Lock(h.Name, 0)
		}
	}
	return s
}

// addOtherMachines fills in the problems, hung callbacks and healings of all machines.
func (s *Status) addOtherMachines(f diagnosis.Facts, others []diagnosis.Machine, healed *rules.Healing) {
	hung := func(machine string, hangs []observe.Hang) {
		for _, h := range hangs {
			s.Hung = append(s.Hung, HungCallback{Kind: h.Kind, Name: h.Name, Machine: machine, Owner: h.Owner, Count: h.Count, Since: f.Now.Add(-h.Age).UTC()})
		}
	}
	hung(f.Name, f.Hung)
	if f.NamedAddress != nil {
		s.NamedAddress = f.NamedAddress.String()
	}
	if healed.Within(rules.HealsEvery, f.Now) {
		s.Healed = new(time.Unix(healed.At, 0).UTC())
		s.Salvaged = healed.Corruption == env.CorruptionWALTail
	}
	healings := f.Healings()
	for _, m := range others {
		other := MachineProblems{ID: m.ID, Name: m.Name, Known: m.Digest != "", Problems: append([]Problem{}, m.Problems...), More: m.More}
		if at, ok := healings[m.ID]; ok {
			other.Healed = &at
		}
		s.Others = append(s.Others, other)
		hung(m.Name, m.Hung)
	}
}
