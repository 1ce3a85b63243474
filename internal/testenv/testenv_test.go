package testenv

import (
	"bytes"
	"flag"
	"os"
	"regexp"
	"testing"
)

func TestExtents(t *testing.T) {
	defer flag.Set("test.run", flag.Lookup("test.run").Value.String())
	for _, c := range []struct {
		value, run string
		quick      bool
		cases      int
	}{
		{"", "", true, 4},
		{"", "TestGuests", false, 4},
		{"each", "", false, 4},
		{"eahc", "", false, 4},
		{"all", "", false, 40},
	} {
		t.Setenv(extentEnv, c.value)
		flag.Set("test.run", c.run)
		if Quick() != c.quick || Cases(40) != c.cases {
			t.Errorf("%s=%q, -run %q: quick is %t, with %d of 40 cases; want %t and %d", extentEnv, c.value, c.run, Quick(), Cases(40), c.quick, c.cases)
		}
	}
}

// A quick run is safe only because CI runs the tests that it skips.
func TestCISkipsNoTest(t *testing.T) {
	script, err := os.ReadFile("../../.ci/run")
	if err != nil {
		t.Fatal(err)
	}
	settings := regexp.MustCompile(`export .*`+extentEnv+`=(\w*)`).FindAllSubmatch(script, -1)
	if len(settings) == 0 {
		t.Errorf(".ci/run does not export %s", extentEnv)
	}
	for _, s := range settings {
		if len(s[1]) == 0 {
			t.Errorf(".ci/run has %q, which skips the long tests", s[0])
		}
		if string(s[1]) == "unsimulated" && !bytes.Contains(script, []byte("ctrun tests;")) {
			t.Errorf(".ci/run has %q, and does not run the simulated tests", s[0])
		}
	}
}
