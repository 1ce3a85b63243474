package testenv_test

import (
	"os"
	"testing"
	"testing/fstest"

	"github.com/quorate/quorate/internal/testenv"
)

// A long test is left to the simulation only if its package has the list, and the list does not name it.
func TestLongIsLeftToTheSimulation(t *testing.T) {
	for _, c := range []struct {
		extent, list string
		runs         bool
	}{
		{"unsimulated", "", true},
		{"unsimulated", "TestOther\r\n" + t.Name() + " # why\r\n", true},
		{"unsimulated", "# " + t.Name() + "\nTestLong\n", false},
		{"each", "TestOther\n", true},
	} {
		t.Setenv("QUORATE_TESTS", c.extent)
		t.Chdir(t.TempDir())
		if c.list != "" {
			if err := os.CopyFS(".", fstest.MapFS{testenv.RealTimeList: {Data: []byte(c.list)}}); err != nil {
				t.Fatal(err)
			}
		}
		ran := false
		t.Run("long", func(t *testing.T) {
			testenv.Long(t)
			ran = true
		})
		if ran != c.runs {
			t.Errorf("%+v: it ran: %v", c, ran)
		}
	}
}
