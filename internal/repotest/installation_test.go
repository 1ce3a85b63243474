package repotest

import (
	"bytes"
	"os"
	"regexp"
	"testing"
)

// TestInstallable checks that go.mod has no replace or exclude, which go install …@latest rejects.
func TestInstallable(t *testing.T) {
	text, err := os.ReadFile("go.mod")
	if err != nil {
		t.Fatal(err)
	}
	if line := regexp.MustCompile(`(?m)^\s*(replace|exclude)\b.*`).Find(text); line != nil {
		t.Errorf("go install would refuse it: %s", line)
	}
}

// TestContainerSettings checks that the container examples set only variables that peer run reads.
func TestContainerSettings(t *testing.T) {
	keys, err := os.ReadFile("docs/configuration.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range []string{"Dockerfile", "compose.yaml", "kubernetes.yaml"} {
		text, err := os.ReadFile("packaging/" + file)
		if err != nil {
			t.Fatal(err)
		}
		names := regexp.MustCompile(`PEER_\w+`).FindAll(text, -1)
		if len(names) == 0 {
			t.Errorf("%s sets nothing", file)
		}
		for _, name := range names {
			if !bytes.Contains(keys, append([]byte("`"), append(name, '`')...)) {
				t.Errorf("%s has %s, which docs/configuration.md does not know", file, name)
			}
		}
	}
}
