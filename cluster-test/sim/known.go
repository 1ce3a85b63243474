package sim

import (
	_ "embed"
	"regexp"
	"slices"
	"strings"

	"github.com/quorate/quorate/cluster-test/sim/plan"
)

//go:embed known.txt
var known string

// Known returns the names of the known faults that explain the violations of r, or "" if one is not explained.
func Known(r plan.Result) string { return knownIn(known, r) }

func knownIn(list string, r plan.Result) string {
	var names []string
	for _, v := range r.Violations {
		name := explains(list, r, v)
		if name == "" {
			return ""
		}
		if !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return strings.Join(names, " and ")
}

func explains(list string, r plan.Result, v plan.Violation) string {
	for line := range strings.Lines(list) {
		f := strings.Split(strings.TrimSpace(line), " | ")
		if len(f) != 4 || f[0][0] == '#' {
			continue
		}
		name, shapes, text := f[0], strings.Fields(f[1]), regexp.MustCompile(f[3])
		had := regexp.MustCompile("FAULT (" + strings.ReplaceAll(f[2], ", ", "|") + ")").MatchString(r.Log)
		if had && (shapes[0] == "any" || slices.Contains(shapes, r.Plan.Shape)) && text.MatchString(v.String()) {
			return name
		}
	}
	return ""
}
