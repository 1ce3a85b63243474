package repotest

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// TestUpdateScriptDownloadsBeforeLock checks that the script of unattended-updates.md takes no maintenance lock while its mirror
// is down. A machine that kept the lock would stop the updates of all others. One that holds it already must still repair
// dpkg. No machine takes the lock if updates are paused, or may be. `ctrun systemd` runs the script with apt.
func TestUpdateScriptDownloadsBeforeLock(t *testing.T) {
	if _, err := exec.LookPath("sh"); err != nil {
		t.Skip("it needs a shell")
	}
	page, err := os.ReadFile("docs/unattended-updates.md")
	if err != nil {
		t.Fatal(err)
	}
	found := regexp.MustCompile("(?s)# /usr/local/sbin/nightly-update\n(.*?)```").FindSubmatch(page)
	if found == nil {
		t.Fatal("docs/unattended-updates.md has no update script")
	}
	for _, tc := range []struct{ mirror, held, kv string }{
		{"up", "false", "exit 0"}, {"down", "false", "exit 0"}, {"down", "true", "exit 0"},
		{"up", "false", "echo updates/paused"}, {"up", "false", "exit 3"}, // a pause, and a time-out
	} {
		dir := t.TempDir()
		for name, body := range map[string]string{
			"apt-get": `case "$*" in *--simulate*) echo 'Inst tool';; *upgrade*) [ "$MIRROR" = up ];; esac`,
			"peer":    `case "$1" in kv) ` + tc.kv + `;; maintenance) echo locked;; esac`,
			"reboot":  "echo rebooted",
			"dpkg":    "echo configured",
			"jq":      "echo " + tc.held,
			"touch":   `: >"$1"`,
			"grep":    "", "rm": "",
		} {
			if err := os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\n"+body+"\n"), 0o700); err != nil {
				t.Fatal(err)
			}
		}
		// The script must find none of this machine's commands, whatever PATH it asks for.
		script := strings.NewReplacer("export PATH=", "export UNUSED=", "/var/lib/", "./lib-", "/run/", "./run-").Replace(string(found[1]))
		cmd := exec.Command("sh", "-c", "readonly PATH\n"+script)
		cmd.Dir, cmd.Env = dir, []string{"PATH=" + dir, "MIRROR=" + tc.mirror}
		out, err := cmd.CombinedOutput()
		isUp := tc.mirror == "up"
		proceeds := (isUp || tc.held == "true") && tc.kv == "exit 0"
		if (err == nil) != isUp || strings.Contains(string(out), "locked") != proceeds || strings.Contains(string(out), "configured") != proceeds {
			t.Errorf("%+v: %v\n%s", tc, err, out)
		}
	}
}
