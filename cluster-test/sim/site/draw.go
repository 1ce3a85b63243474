//go:build linux && amd64

package site

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/cluster-test/app"
	"github.com/quorate/quorate/cluster-test/sim/plan"
)

// faultTime is the time in which the steps of a random plan begin.
const faultTime = 100 * time.Second

var roles = []string{"leader", "leader", "follower", "copy", "served", "any"}

func shapeOf(name string) (shape, error) {
	var names []string
	for _, s := range shapes {
		names = append(names, s.name)
		if s.name == name {
			return s, nil
		}
	}
	return shape{}, fmt.Errorf("there is no shape %q, but %s", name, strings.Join(names, ", "))
}

// Complete checks the names in a plan, and draws the rest of it if it asks for that.
func Complete(p plan.Plan) (plan.Plan, error) {
	r := rand.New(rand.NewPCG(p.Seed, 2))
	if p.Draw && slices.Contains(p.Recipes, app.Planned.Name) {
		p = drawPlanned(r, p)
	}
	var deck []string
	for _, s := range shapes {
		if s.name != FirstBoots || len(p.Kinds)+len(p.Recipes) == 0 {
			deck = append(deck, slices.Repeat([]string{s.name}, s.share)...)
		}
	}
	sh, err := shapeOf(cmp.Or(p.Shape, pick(r, deck...)))
	p.Shape = sh.name
	if err != nil || sh.name == FirstBoots {
		return plan.Plan{Seed: p.Seed, Shape: p.Shape, With: append(p.With, p.Kinds...)}, err
	}
	var names, recipes []string
	for _, k := range slices.Concat(kinds, plannedKinds()) {
		names = append(names, k.name)
	}
	for _, w := range slices.Concat(app.Workloads, app.Optional) {
		if !w.Real {
			recipes = append(recipes, w.Name)
		}
	}
	wanted := slices.Clone(p.Kinds)
	for _, s := range p.Steps {
		wanted = append(wanted, s.Kind)
	}
	judges := []string{app.Witness.Name, app.Members.Name, app.Planned.Name, "progress", "advice", "data", "healing", "expiry", "incidents", "backups"} // as the only recipe, they mean none
	if err := cmp.Or(among("fault", wanted, names), among("recipe", slices.Concat(p.Recipes, p.Focus), slices.Concat(recipes, judges)), among("option", p.With, options)); err != nil || !p.Draw {
		return p, err
	}
	p.Focus = p.Recipes
	if len(p.Focus) == 0 {
		p.Focus = []string{pick(r, recipes...)}
	}
	drawDate(&p)
	drawOptional(&p)
	return draw(r, p, sh), nil
}

func among(what string, names, all []string) error {
	for _, name := range names {
		if !slices.Contains(all, name) {
			return fmt.Errorf("there is no %s %q, but: %s", what, name, strings.Join(all, ", "))
		}
	}
	return nil
}

// draw uses a random few of the kinds, so that rare ones meet. In half of the plans the faults overlap. In
// the others one follows the other, so that the judges excuse less.
func draw(r *rand.Rand, p plan.Plan, sh shape) plan.Plan {
	chosen := p.Kinds
	for len(p.Kinds) == 0 && len(chosen) < 2 {
		for _, k := range kinds {
			if k.fits(sh) && r.IntN(11) < k.share {
				chosen = append(chosen, k.name)
			}
		}
	}
	upTo := func(d time.Duration) time.Duration { return time.Duration(r.Int64N(int64(d))).Round(time.Millisecond) }
	overlap := r.IntN(2) == 0
	for at := upTo(3 * time.Second); at < faultTime; {
		s := plan.Step{At: at, Kind: pick(r, chosen...), On: pick(r, roles...), N: r.IntN(1e6), For: upTo(pick(r, 3*time.Second, 8*time.Second, 8*time.Second, 20*time.Second))}
		if r.IntN(12) == 0 { // long enough for the judge of truth
			s.For = 36*time.Second + upTo(10*time.Second)
		}
		p.Steps, at = append(p.Steps, s), at+upTo(7*time.Second)
		if !overlap {
			at += s.For + 2*time.Second
		}
	}
	odds := 4
	if slices.Contains(p.Focus, "lock") || slices.Contains(p.Focus, "election") {
		odds = 2
	}
	short := r.IntN(odds) == 0
	for option, is := range []bool{r.IntN(5) == 0, r.IntN(3) == 0 || slices.Contains(chosen, "power cut after a copy"), r.IntN(6) == 0 || slices.Contains(chosen, "full quota"), slices.Contains(chosen, "full database"), r.IntN(6) == 0, short, short && r.IntN(3) == 0} {
		if is {
			p.With = append(p.With, options[option])
		}
	}
	if r.IntN(4) == 0 {
		p.With = append(p.With, compares)
	}
	p.Draw, p.Kinds = false, nil
	return p
}
