package embed

import (
	"bytes"
	"context"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/version"
	"go.etcd.io/etcd/server/v3/etcdserver"

	"github.com/quorate/quorate/embed/internal/etcdpatch"
)

// After an etcd upgrade this test lists the private fields whose name or type has changed.
func TestPrivateFields(t *testing.T) {
	m, err := StartVirtual(t.Context(), Config{Name: "a", Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	defer m.Stop(context.Background())
	if u := m.Status().Untested; u != nil {
		t.Errorf("Untested is %+v, want nil", u)
	}
	_, missing := etcdpatch.Read(m.srv)
	for _, name := range missing {
		t.Errorf("etcd %s has no %s; see internal/etcdpatch/private.go for what needs it", version.Version, name)
	}
	// The counter is not a pointer; PendingDeletes and applyHook are not fields.
	if p, missing := etcdpatch.Read(&etcdserver.EtcdServer{}); len(missing) != reflect.TypeOf(p).NumField()+1 {
		t.Errorf("a server whose fields are empty lacks only %q", missing)
	}
}

// No other file may read private fields, or TestPrivateFields would not know of them.
func TestPrivateFieldsAreInOneFile(t *testing.T) {
	err := filepath.WalkDir(".", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") || path == "internal/etcdpatch/private.go" {
			return err
		}
		src, err := os.ReadFile(path)
		if bytes.Contains(src, []byte(`"unsafe"`)) || bytes.Contains(src, []byte(`"reflect"`)) {
			t.Errorf("%s imports unsafe or reflect, which only internal/etcdpatch/private.go may", path)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}
