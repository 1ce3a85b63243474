// Package testenv says how much of the tests runs. `go test ./...` has to be quick enough to be typed
// after each change, so the variable QUORATE_TESTS chooses between these extents:
//
//	unset        the short tests, and long ones that -run names; each with a part of its cases
//	each         each test, with a part of its cases
//	unsimulated  the same without the long tests that `ctrun tests` runs in simulated time; .ci/run runs both
//	all          each test, with all its cases; .ci/long and the mutants do this
//
// Tests that are slow to build also need the build tag full; see CONTRIBUTING.md.
package testenv

import (
	"flag"
	"os"
	"testing"

	"github.com/quorate/quorate/internal/process"
)

const extentEnv = "QUORATE_TESTS"

// All reports whether the tests are to run all of their cases.
func All() bool { return os.Getenv(extentEnv) == "all" }

// Cases returns how many of n cases to run: all, or a tenth.
func Cases(n int) int {
	if All() {
		return n
	}
	return max(n/10, 1)
}

// Quick reports whether long tests are skipped. Any value of the variable runs them, so that a misspelt value cannot
// hide a failure.
func Quick() bool {
	return os.Getenv(extentEnv) == "" && flag.Lookup("test.run").Value.String() == ""
}

// Long skips the test in a quick run. It is for tests that compute for more than half a second, or
// wait for several seconds.
func Long(t testing.TB) {
	t.Helper()
	if !inSimulation && SimulatedOnly(".", t.Name()) {
		t.Skipf("it runs only in simulated time: in cluster-test, go run ./cmd/ctrun tests --run %s", t.Name())
	}
	if Quick() {
		t.Skip("a long test: " + extentEnv + "=each runs it, and so does -run")
	}
	if os.Getenv(extentEnv) == "unsimulated" && Simulated(".", t.Name()) {
		t.Skip("a long test that `ctrun tests` runs in simulated time")
	}
}

func init() { process.ShareAddressSpace() }
