package repotest

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var goBlock = regexp.MustCompile("(?ms)^```go\n(.*?)^```\n")

// TestDocsCode checks that every Go block in docs/ appears in a compiled source file, ignoring white space within
// lines.
func TestDocsCode(t *testing.T) {
	var source strings.Builder
	for _, pattern := range []string{"examples/*/*.go", "node/*_test.go", "recipes/*_test.go", "recipes/*/*_test.go"} {
		files, err := filepath.Glob(pattern)
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range files {
			b, err := os.ReadFile(f)
			if err != nil {
				t.Fatal(err)
			}
			source.WriteString(normalizeSpace(string(b)))
		}
	}
	for _, file := range guidePrograms {
		program, _ := readGuideProgram(t, file)
		source.WriteString(normalizeSpace(program))
	}
	pages, err := filepath.Glob("docs/*.md")
	if err != nil {
		t.Fatal(err)
	}
	pieces := 0
	for _, page := range pages {
		if page == "docs/tutorial.md" {
			continue // TestTutorial of cmd/peer builds its program
		}
		b, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range goBlock.FindAllStringSubmatch(string(b), -1) {
			pieces++
			if !strings.Contains(source.String(), normalizeSpace(m[1])) {
				t.Errorf("%s: no source file has\n%s", page, m[1])
			}
		}
	}
	if pieces == 0 {
		t.Error("no Go in docs/")
	}
}

func normalizeSpace(code string) string {
	var out strings.Builder
	for line := range strings.Lines(code) {
		out.WriteString(strings.Join(strings.Fields(line), " ") + "\n")
	}
	return out.String()
}
