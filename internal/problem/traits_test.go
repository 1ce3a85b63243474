package problem

import "testing"

func TestRows(t *testing.T) {
	for code, row := range table {
		if row.Family != "" && !Is(code, Chronic) {
			t.Errorf("%s has a family, and is not Chronic", code)
		}
		if Is(code, FromRecipe) && (!Is(code, Advisory) || row.Unfit != "") {
			t.Errorf("with %s a program could make its node look unhealthy", code)
		}
		seen := map[string]bool{}
		for worse := row.Worse; worse != ""; worse = table[worse].Worse {
			if _, ok := table[worse]; !ok || seen[worse] {
				t.Fatalf("%s is hidden by %s, which has no row or hides itself", code, worse)
			}
			seen[worse] = true
		}
	}
	if !Hides("cert-file", "cert-expires-soon") || Hides("cert-expires-soon", "cert-file") {
		t.Error("Hides does not follow Worse in one direction")
	}
}
