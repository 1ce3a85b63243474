//go:build unix

package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/testenv"
)

// analyze is systemd-analyze. It comes with Debian's package systemd; in CI it
// must be there.
func analyze(t *testing.T) string {
	t.Helper()
	path, err := exec.LookPath("systemd-analyze")
	if err != nil && os.Getenv("CI") != "" {
		t.Fatal("systemd-analyze is missing: apt-get install systemd")
	}
	if err != nil {
		t.Skip("systemd-analyze is missing: apt-get install systemd")
	}
	if _, err := os.Stat("/run/systemd"); err != nil && os.Geteuid() != 0 {
		t.Skip("systemd-analyze needs /run/systemd, which only root can create")
	}
	return path
}

func systemdFile(t *testing.T, name string) string {
	t.Helper()
	b, err := os.ReadFile(filepath.Join("../../systemd", name))
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

// units writes the unit that is checked into a directory: ours with the built
// binary, or a product's with our drop-in.
func units(t *testing.T) (dir string, files []string) {
	t.Helper()
	peer, err := exec.LookPath("peer")
	if err != nil {
		t.Fatal(err)
	}
	dir = t.TempDir()
	for name, text := range map[string]string{
		"peer.service":                    strings.ReplaceAll(systemdFile(t, "peer.service"), "/usr/bin/peer ", peer+" "),
		"peer-vip@web.service":            systemdFile(t, "peer-vip@.service"),
		"peer-maintenance-unlock.service": systemdFile(t, "peer-maintenance-unlock.service"),
		"acme.service":                    "[Unit]\nDescription=A product\n[Service]\nUser=acme\nExecStart=" + peer + " version\n",
		"acme.service.d/50-quorate.conf":  systemdFile(t, "embedded.conf"),
		"backup.service":                  block(t, "backup.service"),
	} {
		file := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
			t.Fatal(err)
		}
		text = strings.ReplaceAll(text, "/usr/bin/peer ", peer+" ")
		if err := os.WriteFile(file, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	return dir, []string{"peer.service", "peer-vip@web.service", "peer-maintenance-unlock.service", "acme.service", "backup.service"}
}

// block is the block of systemd/README.md that begins with "# NAME".
func block(t *testing.T, name string) string {
	t.Helper()
	for _, b := range fence.FindAllStringSubmatch(systemdFile(t, "README.md"), -1) {
		if strings.HasPrefix(b[2], "# "+name) {
			return b[2]
		}
	}
	t.Fatalf("systemd/README.md has no block that begins with # %s", name)
	return ""
}

func TestUnitVerify(t *testing.T) {
	tool := analyze(t)
	dir, files := units(t)
	for _, f := range files {
		cmd := exec.Command(tool, "verify", "--man=no", filepath.Join(dir, f))
		cmd.Env = append(os.Environ(), "SYSTEMD_UNIT_PATH="+dir+":")
		out, err := cmd.CombinedOutput()
		// It also loads the units of other packages, and may warn about those.
		if err != nil || slices.ContainsFunc(files, func(own string) bool { return strings.Contains(string(out), own) }) {
			t.Errorf("%s: %v\n%s", f, err, out)
		}
	}
}

// The units stay within their systemd-analyze exposure limits.
func TestUnitExposure(t *testing.T) {
	tool := analyze(t)
	dir, _ := units(t)
	for f, limit := range map[string]string{"peer.service": "15", "peer-vip@web.service": "25", "acme.service": "20"} {
		out, err := exec.Command(tool, "security", "--offline=true", "--no-pager", "--threshold="+limit, filepath.Join(dir, f)).CombinedOutput()
		if err != nil {
			t.Errorf("%s is more exposed than %s tenths: %v\n%s", f, limit, err, out)
		}
		if m := regexp.MustCompile(`Overall exposure level for \S+: (\S+)`).FindSubmatch(out); m != nil {
			t.Logf("%s: exposure %s", f, m[1])
		}
	}
}

// The unit has the settings that systemd-analyze does not check. This test needs no systemd.
func TestUnitPromises(t *testing.T) {
	unit := strings.Split(systemdFile(t, "peer.service"), "\n")
	for _, line := range []string{
		"Type=notify", "Restart=always", "RestartPreventExitStatus=78", "StartLimitIntervalSec=0", "WatchdogSec=30s", "TimeoutStopSec=30s",
		"ExecStart=/usr/bin/peer run", "User=peer", "StateDirectory=peer", "RuntimeDirectory=peer",
		"RuntimeDirectoryPreserve=yes", "LoadCredential=cluster.secret:/etc/peer/cluster.secret", "SetCredential=cluster.secret:none",
	} {
		if !slices.Contains(unit, line) {
			t.Errorf("peer.service does not say %s", line)
		}
	}
	// The drop-in for products matches the unit, except for product-specific settings.
	for line := range strings.Lines(systemdFile(t, "embedded.conf")) {
		line = strings.TrimSpace(line)
		key, _, ok := strings.Cut(line, "=")
		if !ok || strings.HasPrefix(line, "#") || slices.Contains([]string{"StateDirectory", "RuntimeDirectory", "LoadCredential"}, key) {
			continue
		}
		if !slices.Contains(unit, line) {
			t.Errorf("embedded.conf says %s, peer.service does not", line)
		}
	}
}

// The nightly unit of systemd/README.md runs its command on one machine, even if the machines start and finish at
// different times.
func TestUnitRunsOnce(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	line := regexp.MustCompile(`(?m)^ExecStart=/usr/bin/(.*) -- /bin/true$`).FindStringSubmatch(block(t, "backup.service"))
	if line == nil {
		t.Fatal("the unit runs no command")
	}
	dir := testenv.ShortDir(t)
	runs, socket := filepath.Join(dir, "runs"), filepath.Join(dir, "d", "peer.sock")
	start := func(command string) *exec.Cmd {
		cmd := exec.Command("sh", "-c", "exec "+command)
		cmd.Env, cmd.Stderr = append(os.Environ(), "PEER_SOCKET="+socket, "RUNS="+runs), os.Stderr
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = cmd.Process.Signal(os.Interrupt); _ = cmd.Wait() })
		return cmd
	}
	do := func(command string) {
		t.Helper()
		if err := start(command).Wait(); err != nil {
			t.Fatalf("%s: %v", command, err)
		}
	}
	start("peer dev --dir " + filepath.Join(dir, "d"))
	do("peer wait-ready --quorum --timeout 60s")
	for range 3 {
		start(line[1] + ` -- sh -c 'echo "$PEER_SLOT" >>"$RUNS"'`)
	}
	for night := 1; night <= 3; night++ {
		do("timeout 90 sh -c 'until peer schedule trigger backup; do sleep 0.1; done'")
		want := night
		for end := time.Now().Add(testTimeout); ; time.Sleep(50 * time.Millisecond) {
			b, _ := os.ReadFile(runs)
			if got := strings.Count(string(b), "\n"); got > want || time.Now().After(end) {
				t.Fatalf("after %d nights it ran %d times", night, got)
			} else if got == want {
				break
			}
		}
	}
}

// The commands of systemd/README.md work when pasted. Here they run for the first of three machines, under a temporary
// root, without dpkg or a service manager. ctrun systemd runs them on real ones.
func TestUnitReadme(t *testing.T) {
	root := testenv.ShortDir(t)
	var script strings.Builder
	script.WriteString("set -eu\ncd \"$CHECKOUT\"\nsystemctl() { echo systemctl \"$@\"; }\n" +
		"dpkg() { case $1 in -i) install -m 0644 -D systemd/peer.yaml " + root + "/etc/peer/peer.yaml\n" +
		"install -m 0644 -D systemd/embedded.conf " + root + "/usr/share/doc/peer/embedded.conf;; *) echo amd64;; esac; }\n")
	blocks := 0
	for _, b := range fence.FindAllStringSubmatch(systemdFile(t, "README.md"), -1) {
		if b[1] != "sh" {
			continue
		}
		blocks++
		text := strings.NewReplacer(
			"peer config check", "peer config check --config /etc/peer/peer.yaml --secret-file /etc/peer/cluster.secret --data-dir /etc/peer/data --socket /etc/peer/s",
			"peer wait-ready --quorum --timeout 5m", "true", "peer wait-ready --safe-to-stop --timeout 5m", "true", "&& peer status", "",
		).Replace(b[2])
		script.WriteString(regexp.MustCompile(`([ >])(/usr/|/etc/)`).ReplaceAllString(text, "${1}"+root+"${2}"))
	}
	checkout, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	for _, dir := range []string{"usr/bin", "etc/systemd/system"} { // which every system has
		if err := os.MkdirAll(filepath.Join(root, dir), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	cmd := exec.Command("sh", "-c", script.String())
	// With an address given, the check does not ask DNS for the names of the example.
	cmd.Env = append(os.Environ(), "CHECKOUT="+checkout, "EDITOR=true", "PEER_ADVERTISE=10.0.0.1")
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s\nin\n%s", err, out, script.String())
	}
	for _, want := range []string{"a node of cluster acme with 3 voters\n", "systemctl enable --now peer\n"} {
		if !strings.Contains(string(out), want) {
			t.Errorf("the output has no %q:\n%s", want, out)
		}
	}
	if blocks != 5 {
		t.Errorf("there are %d blocks", blocks)
	}
}
