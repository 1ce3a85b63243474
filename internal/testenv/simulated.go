package testenv

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// Two files in a package's directory say which of its tests `ctrun tests` runs in simulated time. Each names one test in
// a line.
const (
	// RealTimeList names the exceptions in a package whose other tests run both in simulated and in real time.
	RealTimeList = "testdata/real-time.txt"
	// SimulatedOnlyList names long tests that never run in real time, since a busy machine would fail them.
	SimulatedOnlyList = "testdata/simulated-only.txt"
)

// ReadList returns the tests in a list of the package in dir.
func ReadList(dir, list string) ([]string, error) {
	text, err := os.ReadFile(filepath.Join(dir, list))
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
	if SimulatedOnly(dir, test) {
		return true
	}
	exceptions, err := ReadList(dir, RealTimeList)
	return err == nil && strings.HasPrefix(test, "Test") && !slices.Contains(exceptions, test)
}

// SimulatedOnly reports whether the [SimulatedOnlyList] of the package in dir has this test or subtest.
func SimulatedOnly(dir, test string) bool {
	test, _, _ = strings.Cut(test, "/")
	tests, _ := ReadList(dir, SimulatedOnlyList) // most packages have none
	return slices.Contains(tests, test)
}
