package repotest

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// quantity is a number with its unit.
var quantity = regexp.MustCompile(`\d[\d,.]*(?: (?:µs|ms|s|×|%|MiB)|/s)`)

// measuredQuantities returns the quantities in the second column of each row of the tables in text.
func measuredQuantities(text string) (rows [][]string) {
	for line := range strings.Lines(text) {
		if cells := strings.Split(line, "|"); len(cells) > 3 && quantity.MatchString(cells[2]) {
			rows = append(rows, quantity.FindAllString(cells[2], -1))
		}
	}
	return rows
}

// TestHeadlineFigures checks that each figure in the README comes from a row of docs/figures.md.
func TestHeadlineFigures(t *testing.T) {
	readme, err := os.ReadFile("README.md")
	if err != nil {
		t.Fatal(err)
	}
	page, err := os.ReadFile("docs/figures.md")
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(readme), "\n## Headline figures\n")
	section, _, _ = strings.Cut(section, "\n## ")
	headlines, figures := measuredQuantities(section), measuredQuantities(string(page))
	if len(headlines) < 5 {
		t.Fatalf("only %d headline figures were found", len(headlines))
	}
	for _, row := range headlines {
		if !slices.ContainsFunc(figures, func(all []string) bool {
			return !slices.ContainsFunc(row, func(q string) bool { return !slices.Contains(all, q) })
		}) {
			t.Errorf("the README says %q, and no row of docs/figures.md does", row)
		}
	}
}
