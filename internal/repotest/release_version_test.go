package repotest

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/quorate/quorate/internal/version"
)

// The script refuses before it looks at the repository. If it did not, it would refuse for the changelog.
func TestReleaseNeedsOwnVersion(t *testing.T) {
	out, err := exec.Command("bash", "packaging/release", "v0.0.0-other").CombinedOutput()
	if err == nil || !strings.Contains(string(out), "its tag must be v"+version.Quorate+";") {
		t.Errorf("%v: %s", err, out)
	}
}
