package judge

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// A checker that reports nothing may be broken, so each checker needs a test.
func TestEveryCheckerHasATest(t *testing.T) {
	paths, err := filepath.Glob("*.go")
	if err != nil {
		t.Fatal(err)
	}
	var source, tests []byte
	for _, path := range paths {
		text, err := os.ReadFile(path)
		switch {
		case err != nil:
			t.Fatal(err)
		case strings.HasSuffix(path, "_test.go"):
			tests = append(tests, text...)
		default:
			source = append(source, text...)
		}
	}
	checkers := regexp.MustCompile(`(?m)^func ([A-Z]\w*)\(.*\) (\(v )?Verdict\b`).FindAllSubmatch(source, -1)
	if len(checkers) == 0 {
		t.Error("no function returns a Verdict: this test looks for the wrong signature")
	}
	for _, j := range checkers {
		if !regexp.MustCompile(`[ \t({.]` + string(j[1]) + `[(,)]`).Match(tests) {
			t.Errorf("no test calls the checker %s: give it a history that keeps the promise, and one that breaks it", j[1])
		}
	}
}
