// Package extent says how many of their cases the long tests run. `go test ./...` has to be quick
// enough to be typed after each change, so by default they run a subset that still covers every
// rule once. With QUORATE_TESTS=all, as in .ci/run, they run all.
package extent

import "os"

// All tells whether the tests are to run all of their cases.
func All() bool { return os.Getenv("QUORATE_TESTS") == "all" }

// Of returns how many of n cases to run: all, or a tenth.
func Of(n int) int {
	if All() {
		return n
	}
	return max(n/10, 1)
}
