package session

import (
	"math/rand/v2"
	"slices"
	"testing"
)

// claims parses a wait queue: w is a writer, r a reader, and a digit a semaphore weight.
func claims(line string) (order []Entry) {
	for i, c := range line {
		e := Entry{Rev: int64(i + 1)}
		switch {
		case c == 'r':
			e.Value.Shared = true
		case c > '0' && c <= '9':
			e.Value.Weight, e.Value.Limit = int(c-'0'), 4
		}
		order = append(order, e)
	}
	return order
}

func TestRules(t *testing.T) {
	set := func(n int) Limit { return Limit{N: n, Mod: 1} }
	for _, tt := range []struct {
		kind *Kind
		line string
		lim  Limit
		want int
	}{
		{Lock, "", Limit{}, 0},
		{Lock, "w", Limit{}, 1},
		{Lock, "ww", Limit{}, 1},
		{Lock, "wr", Limit{}, 1},
		{Lock, "r", Limit{}, 1},
		{Lock, "rrr", Limit{}, 3},
		{Lock, "rrwr", Limit{}, 2},
		{Semaphore, "", Limit{}, 0},
		{Semaphore, "111", Limit{}, 3},
		{Semaphore, "11111", Limit{}, 4},
		{Semaphore, "131", Limit{}, 2},
		{Semaphore, "141", Limit{}, 1}, // the 1 does not overtake the 4
		{Semaphore, "1111", set(2), 2},
		{Semaphore, "11111111", set(7), 7},
		{Semaphore, "111", set(0), 0},
		{Semaphore, "1111", Limit{N: 1, Mod: 1, Held: 3}, 3},
		{Semaphore, "ww", Limit{}, 1}, // foreign claims
		{Semaphore, "1w1", Limit{}, 1},
		{Semaphore, "w11", Limit{}, 1},
		{Semaphore, "w11", set(3), 1},
		{Semaphore, "1w1", set(3), 1},
	} {
		if got := tt.kind.Rule(claims(tt.line), tt.lim); got != tt.want {
			t.Errorf("%s %q with limit %+v: %d hold, want %d", tt.kind.Noun, tt.line, tt.lim, got, tt.want)
		}
	}
}

// Grants are decided on caches that may be stale, so a holder must stay one as other claims come and go. The held
// weights must fit the limit.
func TestRulesNeverRevokeGrants(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for range 2000 {
		kind, kinds := Lock, "wrr"
		if r.IntN(2) == 0 {
			kind, kinds = Semaphore, "1234"
		}
		var order []Entry
		for rev := int64(1); rev < 30; rev++ {
			before := holders(kind, order)
			if i := r.IntN(len(order) + 1); i < len(order) && r.IntN(2) == 0 {
				order = slices.Delete(slices.Clone(order), i, i+1)
			} else {
				e := claims(string(kinds[r.IntN(len(kinds))]))[0]
				e.Rev = rev
				order = append(order, e)
			}
			after, used := holders(kind, order), 0
			for _, e := range order {
				if slices.Contains(before, e.Rev) && !slices.Contains(after, e.Rev) {
					t.Fatalf("%s: %d held it, and does not any more: %v", kind.Noun, e.Rev, order)
				}
				if slices.Contains(after, e.Rev) {
					used += e.Value.Weight
				}
			}
			if kind == Semaphore && used > 4 {
				t.Fatalf("%d of 4 are held: %v", used, order)
			}
		}
	}
}

func holders(kind *Kind, order []Entry) (revs []int64) {
	for _, e := range order[:kind.Rule(order, Limit{})] {
		revs = append(revs, e.Rev)
	}
	return revs
}
