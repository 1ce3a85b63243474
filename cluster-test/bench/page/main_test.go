package main

import (
	"os/exec"
	"strings"
	"testing"
)

// Linking nodetest shrinks the WAL segments of every etcd in the program.
func TestBenchmarksUseProductionSettings(t *testing.T) {
	out, err := exec.Command("go", "list", "-deps", "../...", "../../cmd/ctrun", "../../cmd/apps", "../../zookeeper").CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	if strings.Contains(string(out), "/node/nodetest\n") {
		t.Error("a benchmark links nodetest")
	}
}
