package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/cluster-test/report"
)

// firstBoots stands for a recipe where a canary is found by first boots of peer.
const firstBoots = "boots"

// boot runs first boots with the canary's peer, several at a time, until a run finds the fault.
func (f *flight) boot(ctx context.Context, peer string, seeds int) error {
	chosen, err := bootSeeds(report.Settings{Inflict: f.faults, Runs: seeds, Seed: 1})
	if err != nil {
		return err
	}
	site, err := newSite()
	if err != nil {
		return err
	}
	b := newBootRuns()
	b.peer, b.first = peer, true
	results, err := b.all(ctx, site, chosen)
	if err := errors.Join(err, site.End(false)); err != nil {
		return err
	}
	f.seeds, f.why = len(results), "no promise was broken"
	for _, r := range results {
		for _, v := range r.Broken {
			if v.Rule == f.Promise && f.found == nil {
				f.found = &v
			}
		}
	}
	f.report = report.Run{Name: fmt.Sprintf("%s, %d first boots", f.Name, f.seeds)}
	if f.found != nil {
		f.report.Parts = []report.Part{{Recipe: f.faults, Verdict: judge.Verdict{Operations: f.seeds, Violations: []judge.Violation{*f.found}}}}
	}
	return nil
}
