package repotest

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"testing"

	"github.com/quorate/quorate/internal/version"
)

// The script refuses before it looks at the repository. If it did not, it would refuse for the changelog.
func TestReleaseNeedsOwnVersion(t *testing.T) {
	if out := refusedRelease(t, "off"); !strings.Contains(out, "its tag must be v"+version.Quorate+";") {
		t.Error(out)
	}
}

func refusedRelease(t *testing.T, proxy string) string {
	t.Helper()
	cmd := exec.Command("bash", "packaging/release", "v0.0.0-other")
	cmd.Env = append(os.Environ(), "GOPROXY="+proxy)
	out, err := cmd.CombinedOutput()
	if err == nil {
		t.Fatalf("the script did not refuse: %s", out)
	}
	return string(out)
}

func TestReleaseWarnsOfOldGo(t *testing.T) {
	used := regexp.MustCompile(`^(go1\.\d+)\.\d+`).FindStringSubmatch(runtime.Version())
	if used == nil {
		t.Skip("this Go is no release")
	}
	for newest, warns := range map[string]bool{used[0]: false, used[1] + ".999": true, "go1.999.1": false} {
		proxy := t.TempDir()
		dir := filepath.Join(proxy, "golang.org", "toolchain", "@v")
		list := fmt.Appendf(nil, "v0.0.1-%s.linux-amd64\nv0.0.1-%s.linux-amd64\n", used[0], newest)
		if err := errors.Join(os.MkdirAll(dir, 0o700), os.WriteFile(filepath.Join(dir, "list"), list, 0o600)); err != nil {
			t.Fatal(err)
		}
		if out := refusedRelease(t, "file://"+proxy); strings.Contains(out, "warning") != warns || strings.Contains(out, "GOTOOLCHAIN="+newest) != warns {
			t.Errorf("with %s: %s", newest, out)
		}
	}
}
