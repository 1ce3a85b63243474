package recipes_test

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// Every fault in FAULTS.md has a test, and the test is there.
func TestFaultsPage(t *testing.T) {
	page, err := os.ReadFile("FAULTS.md")
	if err != nil {
		t.Fatal(err)
	}
	rows := 0
	for row := range strings.SplitSeq(string(page), "\n") {
		cells := strings.Split(row, "|")
		if len(cells) != 5 || strings.HasPrefix(cells[1], "-") || strings.TrimSpace(cells[3]) == "test" {
			continue
		}
		rows++
		names := regexp.MustCompile("`([^`]+)`").FindAllStringSubmatch(cells[3], -1)
		if len(names) < 2 {
			t.Errorf("no package and test in %q", row)
			continue
		}
		files, _ := filepath.Glob(filepath.Join("..", names[0][1], "*_test.go"))
		var source strings.Builder
		for _, f := range files {
			b, _ := os.ReadFile(f)
			source.Write(b)
		}
		for _, n := range names[1:] {
			if !strings.Contains(source.String(), "\nfunc "+n[1]+"(t *testing.T)") {
				t.Errorf("no %s in %s", n[1], names[0][1])
			}
		}
	}
	if rows < 10 {
		t.Errorf("%d rows", rows)
	}
}
