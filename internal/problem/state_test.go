package problem

import "testing"

func TestDisplayState(t *testing.T) {
	for state, want := range map[string]string{
		"runs":                               "follower",
		"silent; runs takes its place in 4m": "unreachable; runs takes its place in 4m",
		"keeps crashing":                     "keeps crashing",
		"":                                   "",
	} {
		if got := DisplayState(state); got != want {
			t.Errorf("DisplayState(%q) = %q, want %q", state, got, want)
		}
	}
}
