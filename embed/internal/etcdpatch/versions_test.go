//go:build full

package etcdpatch

import (
	"os"
	"runtime/debug"
	"strings"
	"testing"
)

func TestCompareLinked(t *testing.T) {
	const server = "go.etcd.io/etcd/server/v3"
	for name, tt := range map[string]struct {
		api    string
		module debug.Module
		want   Linked
	}{
		"tested":         {TestedVersion, debug.Module{Path: server, Version: "v" + TestedVersion}, Linked{}},
		"patch":          {"3.7.99", debug.Module{Path: server, Version: "v3.7.99"}, Linked{"etcd 3.7.99 (tested: " + TestedVersion + ")", false}},
		"minor API":      {"3.8.0-alpha.0", debug.Module{}, Linked{"etcd 3.8.0-alpha.0 (tested: " + TestedVersion + ")", true}},
		"minor server":   {TestedVersion, debug.Module{Path: server, Version: "v3.70.0"}, Linked{"etcd's server 3.70.0 (tested: " + TestedVersion + ")", true}},
		"pinned":         {TestedVersion, debug.Module{Path: server, Version: "v3.8.0", Replace: &debug.Module{Path: server, Version: "v" + TestedVersion}}, Linked{}},
		"forked":         {TestedVersion, debug.Module{Path: server, Version: "v3.7.1", Replace: &debug.Module{Path: "../etcd"}}, Linked{"etcd's server 3.7.1 with a replace directive", false}},
		"workspace":      {TestedVersion, debug.Module{Path: server, Version: "(devel)"}, Linked{"etcd's server " + TestedVersion + " from a workspace", false}},
		"minor of bbolt": {TestedVersion, debug.Module{Path: "go.etcd.io/bbolt", Version: "v1.99.0"}, Linked{"bbolt 1.99.0 (tested: " + testedBolt + ")", false}},
	} {
		if got := CompareLinked(tt.api, []*debug.Module{&tt.module}); got != tt.want {
			t.Errorf("%s: got %+v, want %+v", name, got, tt.want)
		}
	}
}

func TestVersionsOfGoMod(t *testing.T) {
	mod, err := os.ReadFile("../../../go.mod")
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"etcd/server/v3 v" + TestedVersion, "raft/v3 v" + testedRaft, "bbolt v" + testedBolt} {
		if !strings.Contains(string(mod), "go.etcd.io/"+want+"\n") {
			t.Errorf("go.mod does not require %s", want)
		}
	}
}
