//go:build full

package examples_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/quorate/quorate/examples/internal/site"
)

// buildGraph checks that the dependents of a failed task stay blocked across a machine failure. They run when the task
// is done or waived, and are removed when it is dropped.
func buildGraph(t *testing.T, s *site.Site) func(*testing.T) {
	all := s.StartOnAll("build")
	shows := func(t *testing.T, want string) {
		t.Helper()
		site.Eventually(t, func() bool { return strings.Contains(s.Run(t, 0, "peer", "queue", "show", "builds"), want) }, all...)
	}
	said := func(re string, want ...string) func() bool {
		return func() bool { return slices.Equal(slices.Compact(sortedMatches(all, re)), want) }
	}
	s.Run(t, 1, "build", "v1", "v2", "v3")
	site.Eventually(t, said(`v1/(\w+) is done`, "compile", "docs", "fetch", "package"), all...)
	shows(t, "0 ready, 0 delayed, 3 waiting, 0 taken, 3 dead\nlimits: 4 at once\nitems wait for the dead letters v1/test, v2/test, v3/test\n")
	return func(t *testing.T) {
		if !said(`(\w+)/publish begins`)() {
			t.Error("a build was published although its tests failed")
		}
		s.Run(t, 0, "peer", "kv", "put", "/builds/v1/fixed", "yes")
		s.Run(t, 0, "peer", "queue", "dead", "requeue", "builds", "v1/test")
		s.Run(t, 2, "peer", "queue", "dead", "waive", "builds", "v2/test")
		s.Run(t, 2, "peer", "queue", "dead", "drop", "builds", "v3/test")
		shows(t, "0 ready, 0 delayed, 0 taken, 0 dead")
		site.Eventually(t, said(`(\w+)/publish is done`, "v1", "v2"), all...)
	}
}
