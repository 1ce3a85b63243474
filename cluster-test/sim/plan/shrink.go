package plan

import "slices"

// Shrink returns the result of the shortest plan that it finds which breaks the same rule first as r does.
// It calls run at most so many times.
func Shrink(r Result, runs int, run func(Plan) Result) Result {
	want := r.Violations[0]
	try := func(p Plan) bool {
		runs--
		if runs < 0 {
			return false
		}
		got := run(p)
		if len(got.Violations) == 0 || got.Violations[0].Rule != want.Rule {
			return false
		}
		r = got
		return true
	}
	if p := r.Plan; !slices.Equal(p.Recipes, []string{want.Recipe}) { // first, since all later runs are quicker then
		p.Recipes = []string{want.Recipe}
		try(p)
	}
	for size := max(len(r.Plan.Steps)/2, 1); size > 0; size /= 2 {
		for end := len(r.Plan.Steps); end > 0; end = min(end-size, len(r.Plan.Steps)) {
			p := r.Plan
			p.Steps = slices.Delete(slices.Clone(p.Steps), max(end-size, 0), end)
			try(p)
		}
	}
	return r
}
