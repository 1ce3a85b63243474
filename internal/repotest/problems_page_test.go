package repotest

import (
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/quorate/quorate/internal/problem"
)

// maxProblemRow keeps a row at about two sentences for each of its two texts.
const maxProblemRow = 400

var problemRow = regexp.MustCompile("^\\| `([a-z-]+)` \\| .+\\. \\| .+\\. \\|$")

// TestProblemsPage checks that docs/problems.md has a short row for every problem that a node can show, and no other.
func TestProblemsPage(t *testing.T) {
	page, err := os.ReadFile("docs/problems.md")
	if err != nil {
		t.Fatal(err)
	}
	missing := map[string]bool{}
	for _, w := range selectShown(collectWordings(t)) {
		missing[w.code] = true
	}
	var section, previous string
	for line := range strings.SplitSeq(string(page), "\n") {
		if title, ok := strings.CutPrefix(line, "## "); ok {
			section, previous = title, ""
		}
		if !strings.HasPrefix(line, "| `") {
			continue
		}
		row := problemRow.FindStringSubmatch(line)
		if row == nil || len(line) > maxProblemRow {
			t.Errorf("a row needs a meaning and an advice in whole sentences, within %d bytes: %s", maxProblemRow, line)
			continue
		}
		switch code := row[1]; {
		case !missing[code]:
			t.Errorf("%s has a second row, or no node shows it", code)
		case code < previous:
			t.Errorf("%s belongs before %s", code, previous)
		case problem.Is(code, problem.Advisory) != (section == "Advisories"):
			t.Errorf("%s does not belong in the section %s", code, section)
		}
		previous = row[1]
		delete(missing, previous)
	}
	if len(missing) > 0 {
		t.Errorf("docs/problems.md has no row for %v", slices.Sorted(maps.Keys(missing)))
	}
}

// adviceList has the advice of each code as the source gives it, for the tests of Windows and of cluster-test/advice.
const adviceList = "internal/problem/testdata/advice.txt"

func TestAdvicePage(t *testing.T) {
	var lines []string
	for _, w := range selectShown(collectWordings(t)) {
		if isBlank(w.do) {
			t.Errorf("%s: %s has no advice; give Do a text that the source knows", w.dir, w.code)
		}
		lines = append(lines, fmt.Sprintf("%s\t%s\n", w.code, formatCommands(namePlaceholders(w.do))))
	}
	slices.Sort(lines)
	want := strings.Join(slices.Compact(lines), "")
	if *update {
		if err := os.WriteFile(adviceList, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := os.ReadFile(adviceList); string(got) != want {
		t.Errorf("%s differs from the source; run `go test -run Page ./internal/repotest -update` (%v)", adviceList, err)
	}
}
