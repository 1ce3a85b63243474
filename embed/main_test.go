//go:build unix

package embed_test

import (
	"os"
	"testing"

	"github.com/quorate/quorate/internal/testenv"
)

// TestMain also runs the child processes of tests such as TestTable and TestNoSideEffectsOnHost.
func TestMain(m *testing.M) {
	if name := os.Getenv(childEnv); name != "" {
		os.Exit(runChild(name))
	}
	testenv.Main(testenv.Parallel{M: m})
}
