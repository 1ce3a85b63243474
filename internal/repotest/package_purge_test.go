package repotest

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// TestPurgeMountedDataDir checks that a purge empties a data directory that is a mount point, and still deletes the
// secret.
func TestPurgeMountedDataDir(t *testing.T) {
	if exec.Command("unshare", "-rm", "true").Run() != nil {
		t.Skip("it needs a mount namespace")
	}
	text, err := os.ReadFile("packaging/debian/postrm")
	if err != nil {
		t.Fatal(err)
	}
	root := t.TempDir()
	script := strings.NewReplacer("/var/lib/", root+"/", "/etc/peer", root+"/etc", "/run/systemd", root+"/none").Replace(string(text))
	if err := os.WriteFile(filepath.Join(root, "postrm"), []byte(script), 0o600); err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command("unshare", "-rm", "sh", "-ec", `
		mkdir peer etc; mount -t tmpfs none peer; mkdir peer/etcd; touch peer/etcd/db peer/.hidden etc/cluster.secret
		sh postrm purge
		test -z "$(ls -A peer)"; test ! -e etc
		touch peer/db; mount -o remount,ro,bind peer
		if sh postrm purge; then echo "it hides that data is left"; exit 1; fi`)
	cmd.Dir = root
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v:\n%s", err, out)
	}
}
