package main

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	"github.com/quorate/quorate/node"
)

// customerMessages replaces the texts of problems, which address operators and name commands. Problem codes are stable,
// so a product can override the summary, the advice or both.
var customerMessages = map[string]struct{ what, do string }{
	"no-quorum":       {"This machine does not reach the machines that it needs", switchOn},
	"quorum-missing":  {"This machine does not reach the machines that it needs", switchOn},
	"leader-missing":  {"This machine does not reach the machines that it needs", switchOn},
	"members-silent":  {"This machine does not reach the machines that it needs", switchOn},
	"no-cluster":      {"This machine is looking for the others", "Wait a moment. " + switchOn},
	"voter-missing":   {"A machine does not answer", switchOn},
	"learner-missing": {"A machine does not answer", switchOn},
	"rpc-blocked":     {"A machine does not answer", switchOn},
	"place-taken":     {"This machine takes the place of the one that had its address", "Wait a moment"},
	"applies":         {"This machine is getting the data", "Wait a moment"},
	"copying":         {"This machine is getting the data", "Wait a moment"},
	"voters-even":     {"Two machines are left, and work stops if either one fails", "Add a third machine"},
	"voter-alone":     {"Work stops if this machine fails", "Switch the other machines on, or replace them"},
	"other-secret": {"The machines have different secrets",
		"On a machine that works, choose “Invite a machine”. Type the code on the machine that is shut out; it keeps its data"},
	"name-twice":    {"Two machines have the same name", "Rename one of them, so that you cannot mix them up"},
	"taken-over":    {do: "Choose below whose data to use. Only a technician can get the other data back"},
	"other-stopped": {do: "Open the page of that machine, and choose there whose data to use"},

	"code-unanswered": {"No machine on this network invites with that code",
		"Check that the other machine still shows this code. If it does, type its long code instead"},
	"code-over":          {do: newCode},
	"code-denied":        {do: newCode},
	"pair-broken":        {do: newCode},
	"pair-data":          {do: "To use the other machine’s data, tick the box below. To keep this data, invite here and type the code there"},
	"pair-beside":        {"This machine is already paired with others", "First choose “Unpair this machine” on the overview"},
	"last-voter":         {"This machine cannot be unpaired while the other one does not answer", "Switch the other one on, or remove it on the overview"},
	"take-over-needless": {do: "If a machine is missing, switch it on and check its network cable"},
	"take-over-answers":  {do: "Open the page of that machine, and look what is wrong there. If it is broken for good, pull its power plug and try again"},
	"winner-silent":      {do: "Switch it on and check its network cable. If it is lost, choose this machine’s data on the overview"},
	"secret-waits":       {do: "Switch on what is off and try again, or shut it out below"},
	"secret-without":     {"Too few machines would have the new secret", "Shut out fewer machines, or change the secret on another machine"},
	"snapshot-damaged":   {"This file is not a backup, or it is damaged. Nothing was changed", "Choose another file"},
}

const (
	switchOn = "Check that all machines are switched on, and that their network cables are plugged in"
	newCode  = "Make a new code on the other machine"
)

// explain returns a problem in words for a customer.
func explain(p node.Problem) string {
	if strings.Contains(p.Do, "peer ") || strings.ContainsAny(p.Do, "`/") { // a command, or a file
		p.Do = "If this stays, send the details below to support"
	}
	w := customerMessages[p.Code]
	if p.Why != "" {
		p.What += ": " + p.Why
	}
	if do := cmp.Or(w.do, p.Do); do != "" && !strings.HasPrefix(do, "nothing") {
		return cmp.Or(w.what, capitalize(p.What)) + ". " + capitalize(do) + "."
	}
	return cmp.Or(w.what, capitalize(p.What)) + "."
}

// capitalize upper-cases the first letter, unless text begins with a name such as box1.
func capitalize(text string) string {
	if word, _, _ := strings.Cut(text, " "); word != "" && strings.Trim(word, "abcdefghijklmnopqrstuvwxyz,") == "" {
		return strings.ToUpper(text[:1]) + text[1:]
	}
	return text
}

func problemOf(err error) node.Problem {
	if e, ok := errors.AsType[*node.Error](err); ok {
		return e.Problem
	} else if err != nil {
		return node.Problem{What: err.Error()}
	}
	return node.Problem{}
}

// Refusal explains why the action failed.
func (v view) Refusal() string { return explain(problemOf(v.Err)) }

// Advice lists the problems of all machines, without duplicates.
func (v view) Advice() (all []string) {
	for _, p := range v.Problems {
		if text := explain(p); !slices.Contains(all, text) {
			all = append(all, text)
		}
		if p.Code == "other-secret" { // the other problems follow from it
			return all
		}
	}
	for _, p := range v.SiteProblems() {
		if text := explain(p.Problem); !p.Here && !slices.Contains(all, text) {
			all = append(all, "On "+p.Where()+": "+text)
		}
	}
	return all
}

// Has reports whether this machine has the problem with that code.
func (v view) Has(code string) bool {
	return slices.ContainsFunc(v.Problems, func(p node.Problem) bool { return p.Code == code })
}

// Silent reports whether m is unreachable. A proxy node knows that only from gossip.
func (view) Silent(m node.MemberStatus) bool { return m.Silent || (m.RPC == "" && m.Gossip == "dead") }

// Missing reports whether any machine is unreachable.
func (v view) Missing() bool { return slices.ContainsFunc(v.Members, v.Silent) }
