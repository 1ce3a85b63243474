package host

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
)

// format counts the changes to what a root is made of.
const format = 2

// makeRoot builds a Debian with its systemd in a directory. Its mounts and
// processes end with it. It removes the files that debootstrap copies from this machine.
const makeRoot = `
debootstrap --variant=minbase --include=systemd,systemd-sysv,dbus,jq "$SUITE" "$ROOT" "$MIRROR"
rm -rf "$ROOT"/etc/hostname "$ROOT"/etc/resolv.conf "$ROOT"/var/cache/apt/archives/*.deb "$ROOT"/var/lib/apt/lists/*
: >"$ROOT/etc/machine-id"
`

// Root returns the directory of a Debian system, which it builds the first time,
// from the mirror that apt uses here. Hosts never write to it. begun is called
// before it builds.
func Root(ctx context.Context, begun func(mirror string)) (string, error) {
	mirror, suite, err := mirror(ctx)
	if err != nil {
		return "", err
	}
	cache, err := os.UserCacheDir()
	if err != nil {
		return "", err
	}
	cache = filepath.Join(cache, "quorate-ctrun")
	if err := os.MkdirAll(cache, 0o755); err != nil {
		return "", err
	}
	lock, err := os.Create(filepath.Join(cache, "lock"))
	if err != nil {
		return "", err
	}
	defer lock.Close()
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX); err != nil {
		return "", err
	}
	root := filepath.Join(cache, fmt.Sprintf("debian-%s-%d", suite, format))
	if _, err := os.Stat(root); err == nil {
		return root, nil // whole: it was renamed
	}
	begun(mirror)
	half := root + ".half"
	if err := os.RemoveAll(half); err != nil {
		return "", err
	}
	cmd := exec.CommandContext(ctx, "unshare", "--mount", "--propagation", "private", "--pid", "--fork", "--kill-child", "--mount-proc", "sh", "-ec", makeRoot)
	cmd.Env = append(os.Environ(), "SUITE="+suite, "ROOT="+half, "MIRROR="+mirror)
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", errors.Join(fmt.Errorf("debootstrap %s from %s: %w: %s", suite, mirror, err, tail(string(out), 5)), os.RemoveAll(half))
	}
	return root, os.Rename(half, root)
}

// mirror asks apt where it gets Debian from.
func mirror(ctx context.Context) (mirror, suite string, err error) {
	out, err := exec.CommandContext(ctx, "apt-get", "indextargets", "--format", "$(REPO_URI) $(CODENAME)",
		"Created-By: Packages", "Origin: Debian", "Label: Debian", "Component: main").Output()
	if err != nil {
		return "", "", fmt.Errorf("ask apt for its Debian mirror: %w", err)
	}
	for line := range strings.Lines(string(out)) {
		mirror, suite, _ := strings.Cut(strings.TrimSpace(line), " ")
		if suite != "" && !strings.Contains(suite, "-") { // not bookworm-updates
			return mirror, suite, nil
		}
	}
	return "", "", errors.New("apt knows no Debian mirror here: its sources must name one; then run apt-get update")
}

func tail(text string, lines int) string {
	all := strings.Split(strings.TrimSpace(text), "\n")
	return strings.Join(all[max(0, len(all)-lines):], "\n")
}
