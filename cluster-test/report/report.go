// Package report says what runs of ctrun showed: to programs as report.json, to
// people as one page.
package report

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/quorate/quorate/cluster-test/bench/figure"
	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
)

// A Run is the life of one cluster, and what came of it.
type Run struct {
	Name    string
	History []history.Op
	Parts   []Part
	Skipped map[string]string // faults that this machine cannot have, and why
	Took    time.Duration     // from the first process to the last
}

// A Part is what one recipe showed in a Run.
type Part struct {
	Recipe  string
	Verdict judge.Verdict
	Void    []string // why it proves nothing
}

// Settings are the command and its arguments: with the same ones the same things
// happen in the same order.
type Settings struct {
	Command  string        `json:"command"`            // of ctrun: smoke, soak or full
	Only     string        `json:"only,omitempty"`     // recipes
	Inflict  string        `json:"inflict,omitempty"`  // kinds of faults
	For      time.Duration `json:"for"`                // nanoseconds
	Runs     int           `json:"runs,omitempty"`     // of first boots
	Machines int           `json:"machines,omitempty"` // that run from the start; 0 = three
	AtOnce   int           `json:"at_once,omitempty"`  // clusters; 0 = one
	Seed     uint64        `json:"seed"`
}

// A Report is report.json.
type Report struct {
	Settings
	Commit     string            `json:"commit"`
	Hardware   string            `json:"hardware"`
	Seconds    float64           `json:"seconds"`
	Faults     map[string]int    `json:"faults"`            // those that bit while somebody was at work, by kind
	Skipped    map[string]string `json:"skipped,omitempty"` // kinds that the machine cannot have, and why
	Operations int               `json:"operations"`        // that took effect
	Violations int               `json:"violations"`
	Void       int               `json:"void"` // parts that prove nothing
	Rows       []figure.Row      `json:"rows"`
}

// Sum fills in what the runs showed.
func (r *Report) Sum(runs []Run) {
	r.Faults, r.Skipped = map[string]int{}, map[string]string{}
	for _, run := range runs {
		r.Seconds += run.Took.Seconds()
		bit, _ := judge.Faults(run.History)
		for kind, n := range bit {
			r.Faults[kind] += n
		}
		for kind, why := range run.Skipped {
			r.Skipped[kind] = why
		}
		for _, p := range run.Parts {
			r.Operations += p.Verdict.Operations
			r.Violations += len(p.Verdict.Violations)
			if len(p.Void) > 0 {
				r.Void++
			}
		}
	}
	r.Rows = append([]figure.Row{}, figures(runs)...) // an array, also without any
}

// Names of the files in a report's directory.
const (
	JSON = "report.json"
	Page = "index.html"
)

// Write puts the report and its page into dir.
func (r *Report) Write(dir string, runs []Run) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	text, err := json.MarshalIndent(r, "", "  ")
	if err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(dir, JSON), append(text, '\n'), 0o644); err != nil {
		return err
	}
	f, err := os.Create(filepath.Join(dir, Page))
	if err != nil {
		return err
	}
	return errors.Join(page(f, r, runs), f.Close())
}

// Read returns the report in a file, or in a directory that Write wrote to.
func Read(path string) (*Report, error) {
	if info, err := os.Stat(path); err == nil && info.IsDir() {
		path = filepath.Join(path, JSON)
	}
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	r := &Report{}
	if err := json.Unmarshal(text, r); err != nil {
		return nil, fmt.Errorf("read the report %s: %w", path, err)
	}
	return r, nil
}

// Differs says how a run with the same settings differed.
func (r *Report) Differs(from *Report) (all []string) {
	for _, f := range []struct {
		what     string
		now, was bool
	}{{"a promise was broken", r.Violations > 0, from.Violations > 0}, {"a part was void", r.Void > 0, from.Void > 0}} {
		if f.now != f.was {
			all = append(all, fmt.Sprintf("%s: %t, was %t", f.what, f.now, f.was))
		}
	}
	now, was := slices.Sorted(maps.Keys(r.Faults)), slices.Sorted(maps.Keys(from.Faults))
	if !slices.Equal(now, was) {
		all = append(all, fmt.Sprintf("the faults that bit were %q, and had been %q", now, was))
	}
	return all
}
