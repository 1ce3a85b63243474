package repotest

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

// guidePrograms maps each guide to the source of its program. That source is a whole-file example, so go test runs it
// and compares its output without linking another binary, and pkg.go.dev shows it as a program too.
var guidePrograms = map[string]string{
	"docs/locks.md":        "recipes/guide_locks_test.go",
	"docs/elections.md":    "recipes/guide_elections_test.go",
	"docs/queues.md":       "recipes/guide_queues_test.go",
	"docs/work-sharing.md": "recipes/guide_work_sharing_test.go",
	"docs/services.md":     "recipes/guide_services_test.go",
	"docs/topics.md":       "recipes/guide_topics_test.go",
	"docs/files.md":        "recipes/guide_files_test.go",
	"docs/tables.md":       "recipes/guide_tables_test.go",
	"docs/views.md":        "recipes/guide_views_test.go",
	"docs/derive.md":       "recipes/guide_derive_test.go",
	"docs/settings.md":     "recipes/setting/guide_program_test.go",
	"docs/schedules.md":    "recipes/schedule/guide_program_test.go",
}

var (
	wholeFileExample = regexp.MustCompile(`(?s)^(?://go:build \w+\n\n)?package \w+_test\n(.*\n)func Example\w*\(\) \{\n(.*)\t// Output:\n(.*)\}\n$`)
	programAndOutput = regexp.MustCompile("(?s)```go\npackage main\n.*?```\n\nIt prints:\n\n```text\n.*?```\n")
)

// readGuideProgram returns a whole-file example as a main package, and the output that the example expects.
func readGuideProgram(t *testing.T, file string) (program, output string) {
	t.Helper()
	b, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	m := wholeFileExample.FindStringSubmatch(string(b))
	if m == nil {
		t.Fatalf("%s must end with an example that has an output", file)
	}
	return "package main\n" + m[1] + "func main() {\n" + m[2] + "}\n", strings.ReplaceAll(m[3], "\t// ", "")
}

// TestProgramOfEveryGuidePage checks that each guide prints its example and that example's output. With -update it
// copies them into the guide.
func TestProgramOfEveryGuidePage(t *testing.T) {
	for page, file := range guidePrograms {
		b, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		program, output := readGuideProgram(t, file)
		want := "```go\n" + program + "```\n\nIt prints:\n\n```text\n" + output + "```\n"
		switch got := programAndOutput.FindString(string(b)); {
		case got == "":
			t.Errorf("%s has no program followed by \"It prints:\" and its output", page)
		case got == want:
		case *update:
			if err := os.WriteFile(page, []byte(strings.Replace(string(b), got, want, 1)), 0o644); err != nil {
				t.Fatal(err)
			}
		default:
			t.Errorf("%s differs from %s: go test -run Page ./internal/repotest -update", page, file)
		}
	}
}
