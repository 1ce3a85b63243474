package rules_test

import (
	"cmp"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/internal/testenv"
)

var worlds = slices.Concat(addressWorlds, nameWorlds)

var addressWorlds = []world{
	{name: "one", voters: 1, nodes: "a", seeds: "", attempts: 2, torn: true},
	{name: "two of two", voters: 2, nodes: "ab", seeds: "ab", attempts: 2, torn: true},
	{name: "two boxes, one to vote", voters: 1, nodes: "ab", seeds: "ab", attempts: 2, torn: true},
	{name: "three, one to vote", voters: 1, nodes: "abc", seeds: "abc", attempts: 2, rosters: []string{"ab", "ac#1", "bc#2"}},
	{name: "four, two to vote", voters: 2, nodes: "abcd", seeds: "abcd", attempts: 1},
	{name: "two boxes, one to vote, one wiped", voters: 1, nodes: "ab", seeds: "ab", attempts: 2, wipe: "a", mayFault: wipedBefore, torn: true},
	{name: "two of three", voters: 2, nodes: "abc", seeds: "abc", attempts: 1},
	{name: "two of three twice", voters: 2, nodes: "abc", seeds: "abc", attempts: 2, rosters: []string{"ab", "ac#1", "bc#2"}},
	{name: "two of three, one after the other", voters: 2, nodes: "abc", seeds: "abc", attempts: 2, rosters: []string{"ab#1", "ac#2"}},
	{name: "three with a spare, one after the other", voters: 3, nodes: "abcd", seeds: "abc", attempts: 2, rosters: []string{"abc#1", "abd#2"}},
	{name: "three with a spare, the last one stays", voters: 3, nodes: "abcd", seeds: "abc", attempts: 2, rosters: []string{"abc#1", "acd#2"}},
	{name: "two of four", voters: 2, nodes: "abcd", seeds: "abc", attempts: 1, rosters: []string{"ab", "ad", "cd"}},
	{name: "three of three", voters: 3, nodes: "abc", seeds: "abc", attempts: 1, torn: true},
	{name: "three of three twice", voters: 3, nodes: "abc", seeds: "abc", attempts: 2, limit: 60_000},
	{name: "three with a spare", voters: 3, nodes: "abcd", seeds: "abc", attempts: 1},
	{name: "three with a spare, three rosters", voters: 3, nodes: "abcd", seeds: "abc", attempts: 1, rosters: []string{"abc", "abd", "acd"}},
	{name: "three with a spare, two rosters", voters: 3, nodes: "abcd", seeds: "abc", attempts: 1, rosters: []string{"abc", "abd"}},
	{name: "three of five", voters: 3, nodes: "abcde", seeds: "abc", attempts: 1, rosters: []string{"abd", "ace"}},
	{name: "four of five", voters: 4, nodes: "abcde", seeds: "abcde", attempts: 1, rosters: []string{"abcd", "abce"}},
	{name: "three, one wiped", voters: 3, nodes: "abc", seeds: "abc", attempts: 2, wipe: "a", mayFault: wiped},
	{name: "three, one wiped, a spare", voters: 3, nodes: "abcd", seeds: "abc", attempts: 2, wipe: "a",
		rosters: []string{"abc", "Abd", "Acd"}, mayFault: wiped},
	{name: "three, one wiped, b spare", voters: 3, nodes: "abcd", seeds: "abc", attempts: 2, wipe: "a",
		rosters: []string{"abc", "Abc", "bcd"}, mayFault: wiped},
	{
		name:     "two of three, set back",
		voters:   2,
		nodes:    "abc",
		seeds:    "abc",
		attempts: 1,
		rosters:  []string{"ab", "ac"},
		rollback: 'a',
		mayFault: rolledBackAfter,
		calm:     true,
		limit:    60_000,
	},
	{
		name:     "two of three, wiped after everybody knew",
		voters:   2,
		nodes:    "abc",
		seeds:    "abc",
		attempts: 2,
		wipe:     "a",
		rosters:  []string{"ab#1", "Ac"},
		mayFault: wipedAfter,
	},
	{
		name:     "three of five, wiped before the start",
		voters:   3,
		nodes:    "abcde",
		seeds:    "abc",
		attempts: 1,
		wipe:     "a",
		rosters:  []string{"abd", "Ace"},
		mayFault: wipedBefore,
		calm:     true,
	},
	{
		name:     "three of five, wiped after everybody knew",
		voters:   3,
		nodes:    "abcde",
		seeds:    "abc",
		attempts: 2,
		wipe:     "a",
		rosters:  []string{"abd#1", "Ace"},
		mayFault: wipedAfter,
		calm:     true,
	},
}

// searchVariable bounds the states of each world: a number (2500000 comes to more
// than sixteen million states, in eight minutes on four cores), or "all" for the
// whole of it.
const searchVariable = "QUORATE_SEARCH"

// normalStates is the bound of each world if nobody sets one.
const normalStates = 10_000

// maxStates returns the limit for one world, or 0 for none. The search is breadth first, so the limit omits the deepest
// states.
func maxStates(t *testing.T, normal int) int {
	switch v := os.Getenv(searchVariable); v {
	case "":
		return testenv.Cases(normal)
	case "all":
		return 0
	default:
		n, err := strconv.Atoi(v)
		if err != nil || n < 1 {
			t.Fatalf("%s=%q is neither a number nor all", searchVariable, v)
		}
		return n
	}
}

// TestSearch explores every order of events with the real Decide and Apply. There must be no second cluster, and no
// stuck node.
func TestSearch(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	var sum tally
	for _, w := range worlds {
		t.Run(w.name, func(t *testing.T) {
			t.Parallel()
			x := newSearch(w)
			x.limit = maxStates(t, cmp.Or(w.limit, normalStates))
			if w.wantViolation != "" {
				x.limit = 0 // run until the expected violation is found
			}
			start := time.Now()
			bad := x.run()
			t.Logf("%d states, %d calls of Decide, %v, plans %v", x.seen.len(), x.calls, time.Since(start), x.kinds)
			sum.add(x)
			if !strings.HasPrefix(bad, w.wantViolation) {
				t.Fatalf("the search must find %s here, and finds %q", w.wantViolation, bad)
			}
			if bad != "" && w.wantViolation == "" {
				t.Fatal(bad)
			}
		})
	}
	t.Cleanup(func() { sum.check(t) }) // runs when all worlds have ended
}

// tally accumulates statistics over all worlds.
type tally struct {
	mu            sync.Mutex
	worlds        int
	states, calls int
	kinds         map[rules.Kind]int
}

func (s *tally) add(x *search) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.worlds++
	s.states += x.seen.len()
	s.calls += int(x.calls)
	if s.kinds == nil {
		s.kinds = map[rules.Kind]int{}
	}
	for k, n := range x.kinds {
		s.kinds[k] += int(n)
	}
}

func (s *tally) check(t *testing.T) {
	t.Logf("%d worlds: %d distinct states, %d calls of Decide", s.worlds, s.states, s.calls)
	if s.worlds < len(worlds) || t.Failed() {
		return // only some worlds ran, or one failed
	}
	if s.calls < s.states {
		t.Errorf("%d calls of Decide for %d states", s.calls, s.states)
	}
	if os.Getenv(searchVariable) == "" && testenv.All() && s.states < 190_000 {
		t.Errorf("only %d distinct states", s.states)
	}
	for _, k := range rules.Kinds {
		if s.kinds[k] == 0 && k != rules.Enter && k != rules.Expel { // TestSearchMembers has those
			t.Errorf("no plan of kind %s was reached", k)
		}
	}
}
