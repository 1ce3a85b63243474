package report

import (
	_ "embed"
	"fmt"
	"html/template"
	"io"
	"maps"
	"slices"
	"strings"
	"time"
)

//go:embed page.html
var pageText string

var pageTemplate = template.Must(template.New("").Funcs(template.FuncMap{
	"draw":   draw,
	"counts": Counts,
	"group":  group,
	"figure": func(v float64) string { return fmt.Sprintf("%.3g", v) },
	"time":   func(d time.Duration) string { return d.Round(time.Second).String() },
	"add":    func(a, b int) int { return a + b },
}).Parse(pageText))

// page writes one HTML file that needs nothing else.
func page(w io.Writer, r *Report, runs []Run) error {
	total := 0
	for _, n := range r.Faults {
		total += n
	}
	return pageTemplate.Execute(w, map[string]any{"Report": r, "Runs": runs, "Total": total})
}

// Counts formats the other counters of a run.
func Counts(m map[string]int) string {
	var all []string
	for _, what := range slices.Sorted(maps.Keys(m)) {
		all = append(all, fmt.Sprint(m[what], " ", what))
	}
	return strings.Join(all, ", ")
}

// group writes 1234567 as 1,234,567.
func group(n int) string {
	s := fmt.Sprint(n)
	for i := len(s) - 3; i > 0; i -= 3 {
		s = s[:i] + "," + s[i:]
	}
	return s
}
