package testenv_test

import (
	"os"
	"testing"
	"testing/fstest"

	"github.com/quorate/quorate/internal/testenv"
)

// A long test is left to the simulation if one of its package's lists says so.
func TestLongIsLeftToTheSimulation(t *testing.T) {
	for _, c := range []struct {
		extent, file, list string
		runs               bool
	}{
		{"unsimulated", testenv.RealTimeList, "", true},
		{"unsimulated", testenv.RealTimeList, "TestOther\r\n" + t.Name() + " # why\r\n", true},
		{"unsimulated", testenv.RealTimeList, "# " + t.Name() + "\nTestLong\n", false},
		{"each", testenv.RealTimeList, "TestOther\n", true},
		{"all", testenv.SimulatedOnlyList, t.Name() + "\n", false},
		{"unsimulated", testenv.SimulatedOnlyList, "TestOther\n", true},
	} {
		t.Setenv("QUORATE_TESTS", c.extent)
		t.Chdir(t.TempDir())
		if c.list != "" {
			if err := os.CopyFS(".", fstest.MapFS{c.file: {Data: []byte(c.list)}}); err != nil {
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
