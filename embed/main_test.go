package embed_test

import (
	"os"
	"testing"

	"github.com/quorate/quorate/internal/testenv"
)

// TestMain doubles as the processes that the table and the manners test need:
// see TestTable.
func TestMain(m *testing.M) {
	if name := os.Getenv(childEnv); name != "" {
		os.Exit(child(name))
	}
	testenv.Main(testenv.Parallel{M: m})
}
