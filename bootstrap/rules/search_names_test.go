package rules_test

import (
	"fmt"
	"strings"

	"github.com/quorate/quorate/bootstrap/rules"
)

// nameWorlds have join lists with host names, or with no machines. The last three violate the assumptions in DESIGN.md,
// to show that the guarantee depends on them.
var nameWorlds = []world{
	{name: "names, DNS silent", voters: 3, nodes: "abc", seeds: "abc", names: true, attempts: 1, torn: true},
	{name: "names with a spare", voters: 3, nodes: "abcd", seeds: "abc", names: true, attempts: 1, limit: fewStates},
	{name: "names, two of four", voters: 2, nodes: "abcd", seeds: "abc", names: true, attempts: 1, limit: fewStates},
	{name: "names, DNS differs on each host", voters: 2, nodes: "abcd", seeds: "abc", names: true, attempts: 1, limit: fewStates,
		dns: func(node, seed int) string { return "abc"[(node+seed)%3:][:1] }},
	{name: "names, two DNS servers", voters: 2, nodes: "abcd", seeds: "abc", names: true, attempts: 1, rosters: []string{"ab", "cd"},
		dns: func(node, seed int) string {
			if node >= 2 && seed == 0 {
				return "d"
			}
			return rightDNS(node, seed)
		}},
	{
		name:     "names, a cloned host name, DNS right",
		voters:   2,
		nodes:    "abcd",
		seeds:    "abc",
		names:    true,
		attempts: 1,
		twin:     "da",
		dns:      rightDNS,
		rosters:  []string{"ab", "cd"},
	},
	{
		name:     "names, a wrong name is corrected",
		voters:   3,
		nodes:    "abcf",
		seeds:    "abcde",
		names:    true,
		attempts: 2,
		twin:     "fd",
		rosters:  []string{"abc", "bcf"},
		limit:    fewStates,
	},
	{name: "names, three of three, one moves", voters: 3, nodes: "abc", seeds: "abc", names: true, attempts: 3, moves: "a", mayFault: wiped, limit: fewStates},
	{name: "names, two of two, one moves", voters: 2, nodes: "ab", seeds: "ab", names: true, attempts: 3, moves: "a", mayFault: wiped},
	{name: "names, two of three, one moves", voters: 2, nodes: "abc", seeds: "abc", names: true, attempts: 2, moves: "a", mayFault: wiped, limit: fewStates},
	{name: "open, two of two", voters: 2, nodes: "ab", open: true, attempts: 2, torn: true},
	{name: "open, two of three", voters: 2, nodes: "abc", open: true, attempts: 2, limit: fewStates},
	{name: "open, three of four", voters: 3, nodes: "abcd", open: true, attempts: 1, limit: fewStates},
	{name: "open, three of five", voters: 3, nodes: "abcde", open: true, attempts: 1, rosters: []string{"abc", "ade", "bde", "cde"}, limit: fewStates},
	{name: "open, three, one wiped", voters: 3, nodes: "abc", open: true, attempts: 2, wipe: "a", mayFault: wiped, limit: fewStates},
	{
		name:     "open, three of four, one wiped",
		voters:   3,
		nodes:    "abcd",
		open:     true,
		attempts: 1,
		wipe:     "a",
		rosters:  []string{"abc", "Abd", "Acd"},
		mayFault: wiped,
		limit:    fewStates,
	},

	{
		name:          "names, a cloned host name, DNS silent",
		voters:        2,
		nodes:         "abcd",
		seeds:         "abc",
		names:         true,
		attempts:      1,
		twin:          "da",
		rosters:       []string{"ab", "cd"},
		calm:          true,
		wantViolation: "two clusters",
	},
	{name: "open, two of four", voters: 2, nodes: "abcd", open: true, attempts: 1, rosters: []string{"ab", "cd"}, calm: true, wantViolation: "two clusters"},
	{
		name:          "open, three of five, one wiped",
		voters:        3,
		nodes:         "abcde",
		open:          true,
		attempts:      1,
		wipe:          "a",
		rosters:       []string{"abc", "Ade"},
		mayFault:      wiped,
		calm:          true,
		wantViolation: "two clusters",
	},
}

// fewStates bounds a world whose later steps are those of a world with addresses.
const fewStates = 3000

func rightDNS(_, seed int) string { return "abc"[seed:][:1] }

// giveNames writes the join list of a world without addresses, and who is which entry.
func (w *world) giveNames(slots []*slot) {
	var join []string
	for i := range w.seeds {
		join = append(join, fmt.Sprintf("%c.acme.lan:4780", w.seeds[i]))
	}
	for _, s := range slots {
		switch {
		case w.open:
			s.own.Join = []string{rules.OpenList}
		case !w.names:
		case w.twin != "" && s.letter == w.twin[0]:
			s.own.Join, s.own.ClaimedName = join, join[strings.IndexByte(w.seeds, w.twin[1])]
		case s.seed >= 0:
			s.own.Join, s.own.ClaimedName = join, join[s.seed]
		default:
			s.own.Join = join
		}
	}
}

// resolve adds to the view of node i what DNS says. Once all is repaired, DNS is right and the twin has a name of its
// own.
func (x *search) resolve(i int, v *rules.View) {
	if leads := x.w.dns; leads != nil {
		if x.repaired {
			leads = rightDNS
		}
		for j := range v.Seeds {
			for _, to := range []byte(leads(i, j)) {
				v.Seeds[j].Addrs = append(v.Seeds[j].Addrs, x.slots[strings.IndexByte(x.w.nodes, to)].own.Advertise.Gossip)
			}
		}
	}
	if !x.repaired || x.w.twin == "" {
		return
	}
	twin := nodeID(x.w.twin[0])
	if v.Advertise.ID == twin {
		v.ClaimedName = ""
	}
	for j, n := range v.Nodes {
		if n.ID == twin && n.Status != nil {
			renamed := *n.Status
			renamed.ClaimedName = ""
			v.Nodes[j].Status = &renamed
		}
	}
}
