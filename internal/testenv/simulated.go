package testenv

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// RealTimeList is a file in each package whose tests run in simulated time. It names the exceptions, one in a line.
const RealTimeList = "testdata/real-time.txt"

// RealTime returns the tests in the [RealTimeList] of the package in dir.
func RealTime(dir string) ([]string, error) {
	text, err := os.ReadFile(filepath.Join(dir, RealTimeList))
	var tests []string
	for line := range strings.Lines(string(text)) {
		line, _, _ = strings.Cut(line, "#")
		tests = append(tests, strings.Fields(line)...)
	}
	return tests, err
}

// Simulated reports whether `ctrun tests` runs this test or subtest of the package in dir.
func Simulated(dir, test string) bool {
	test, _, _ = strings.Cut(test, "/")
	exceptions, err := RealTime(dir)
	return err == nil && strings.HasPrefix(test, "Test") && !slices.Contains(exceptions, test)
}
