package datadir

import (
	"reflect"
	"strings"
	"testing"
)

// testSecret is well-formed, and no cluster's.
const testSecret = "quorate1-777777777777777777777777777777777777777777777777777q-mwaxtmmr"

// formatOne is paired.json as the first version with pairing wrote it. Every later one must read it.
const formatOne = `{"format":1,"cluster":"paired-a","secret":"` + testSecret + `","trust":"` + testSecret +
	`","join":["10.0.0.1:4780"],"anew":true,"own":true,"with":"box1","kept":"kept-1","back":"kept-2","unpair":"aside"}`

func TestPairedFormat(t *testing.T) {
	want := Paired{Format: 1, Cluster: "paired-a", Secret: testSecret, Trust: testSecret, Join: []string{"10.0.0.1:4780"},
		ResetPending: true, WasStandalone: true, With: "box1", Retained: "kept-1", RestoreFrom: "kept-2", Unpair: UnpairRetain}
	if got, err := parsePaired([]byte(formatOne)); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v", got, err)
	}
	for text, wantErr := range map[string]string{"": "corrupt", "{}": "corrupt", `{"format":2,"join":5}`: "newer version",
		strings.Replace(formatOne, "quorate1-", "quorate1-a", 1): "secret is corrupt"} {
		if _, err := parsePaired([]byte(text)); err == nil || !strings.Contains(err.Error(), wantErr) {
			t.Errorf("%q: %v", text, err)
		}
	}
}

func FuzzPaired(f *testing.F) {
	f.Add([]byte(formatOne))
	f.Fuzz(func(t *testing.T, b []byte) {
		if _, err := parsePaired(b); err != nil && strings.Contains(err.Error(), "quorate1-") {
			t.Errorf("a secret is quoted: %v", err)
		}
	})
}
