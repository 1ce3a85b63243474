package node

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/embed"
)

// If a newer version has left a restore pending, the error advises starting that version.
func TestStartAmidRestoreOfNewerVersion(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "n")
	s := rules.NewState()
	s.EtcdCluster = 7
	next := filepath.Join(dir, "etcd.next")
	if err := errors.Join(os.Mkdir(dir, 0o700), bootstrap.SaveState(dir, s), os.Mkdir(next, 0o700),
		os.WriteFile(filepath.Join(next, "restored.json"), []byte(`{"format":2,"etcd_cluster":"7","kept":"kept-x"}`), 0o600)); err != nil {
		t.Fatal(err)
	}
	n, err := Start(t.Context(), Config{DataDir: dir})
	if err == nil {
		n.Close()
	}
	if p, ok := errors.AsType[*Error](err); !ok || !strings.Contains(p.Do, "start that version") || !errors.Is(err, embed.ErrVersion) {
		t.Errorf("%v", err)
	}
}
