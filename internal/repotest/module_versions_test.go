package repotest

import (
	"os"
	"regexp"
	"testing"
)

var requireLine = regexp.MustCompile(`(?m)^(?:require )?\s*([\w./-]+\.[\w./-]+) (v\S+)`)

// TestModulesShareVersions checks that the nested modules use the root's dependency versions. A different
// golang.org/x/sys alone would make Go compile etcd and gRPC again.
func TestModulesShareVersions(t *testing.T) {
	versions := func(file string) map[string]string {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		found := map[string]string{}
		for _, m := range requireLine.FindAllStringSubmatch(string(text), -1) {
			found[m[1]] = m[2]
		}
		return found
	}
	ours := versions("go.mod")
	for _, dir := range []string{"cluster-test", "examples/controller-agents", "examples/etcd-libraries"} {
		common := 0
		for name, v := range versions(dir + "/go.mod") {
			if our, ok := ours[name]; ok {
				common++
				if v != our {
					t.Errorf("%s has %s %s, and go.mod %s: raise the lower one with go get, then go mod tidy in each module", dir, name, v, our)
				}
			}
		}
		if common < 20 {
			t.Errorf("%s has %d dependencies in common with go.mod", dir, common)
		}
	}
}
