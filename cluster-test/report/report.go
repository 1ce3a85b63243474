// Package report writes the results of ctrun as report.json and as tables.
package report

import (
	"encoding/json"
	"errors"
	"maps"
	"os"
	"path/filepath"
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
	Command string        `json:"command"`           // of ctrun
	Only    string        `json:"only,omitempty"`    // recipes
	Inflict string        `json:"inflict,omitempty"` // kinds of faults
	For     time.Duration `json:"for"`               // nanoseconds
	Seed    uint64        `json:"seed"`
}

// A Report is report.json.
type Report struct {
	Settings
	Commit     string            `json:"commit"`
	Hardware   string            `json:"hardware"`
	Seconds    float64           `json:"seconds"`
	Faults     map[string]int    `json:"faults"`            // those that took effect, by kind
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
		for _, o := range run.History {
			if o.Kind == judge.Fault && o.Result == history.OK {
				r.Faults[o.Item]++
			}
		}
		maps.Copy(r.Skipped, run.Skipped)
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

// Write puts report.json into dir.
func (r *Report) Write(dir string) error {
	text, err := json.MarshalIndent(r, "", "  ")
	if err != nil {
		return err
	}
	return errors.Join(os.MkdirAll(dir, 0o755), os.WriteFile(filepath.Join(dir, "report.json"), append(text, '\n'), 0o644))
}
