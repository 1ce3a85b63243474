package command

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/urfave/cli/v2"
)

// A container gets its configuration as one file that is mounted by itself. That cannot be replaced,
// and neither can a file in a read-only directory.
func TestMountedFile(t *testing.T) {
	const inside = "QUORATE_TEST_MOUNTS"
	if os.Getenv(inside) == "" {
		if err := exec.Command("unshare", "-rm", "true").Run(); err != nil {
			t.Skipf("no mounts of its own here: %v", err)
		}
		c := exec.Command("unshare", "-rm", os.Args[0], "-test.run=^TestMountedFile$", "-test.v")
		c.Env = append(os.Environ(), inside+"=1")
		if out, err := c.CombinedOutput(); err != nil || !bytes.Contains(out, []byte("--- PASS")) {
			t.Errorf("%v\n%s", err, out)
		}
		return
	}
	dir := t.TempDir()
	host, etc := filepath.Join(dir, "host.json"), filepath.Join(dir, "etc")
	file := filepath.Join(etc, "app.json")
	long := strings.Repeat("x", 9000)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(os.Mkdir(etc, 0o755))
	must(os.WriteFile(host, []byte(long), 0o640))
	must(os.WriteFile(file, nil, 0o644))
	must(syscall.Mount(host, file, "", syscall.MS_BIND, ""))
	defer syscall.Unmount(file, syscall.MNT_DETACH)
	var output bytes.Buffer
	a := applier{c: &call{app: &cli.App{Name: "peer", ErrWriter: &output}}, file: file}
	check := func(want string) {
		t.Helper()
		must(a.write(want))
		for _, path := range []string{file, host} {
			if got, err := os.ReadFile(path); err != nil || string(got) != want {
				t.Errorf("%s has %.20q, %v; want %q", path, got, err, want)
			}
		}
		if !strings.Contains(output.String(), "written in place") {
			t.Errorf("output: %q", &output)
		}
		output.Reset()
	}
	check(`{"rps": 100}`) // shorter than before
	must(syscall.Mount(etc, etc, "", syscall.MS_BIND, ""))
	defer syscall.Unmount(etc, syscall.MNT_DETACH)
	must(syscall.Mount(host, file, "", syscall.MS_BIND, ""))
	must(syscall.Mount("", etc, "", syscall.MS_BIND|syscall.MS_REMOUNT|syscall.MS_RDONLY, ""))
	check(`{"rps": 2000}`)
	if left, err := os.ReadDir(etc); err != nil || len(left) != 1 {
		t.Errorf("left behind: %v, %v", left, err)
	}
}
