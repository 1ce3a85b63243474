package memberdir

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/fileutil"

	"github.com/quorate/quorate/embed/internal/failure"
	"github.com/quorate/quorate/internal/problem"
)

// A locked WAL is waited for. If it stays locked, it is in use and not corrupt.
func TestAwaitLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := Dir{Data: t.TempDir()}
		if err := os.MkdirAll(dir.WAL(), 0o700); err != nil {
			t.Fatal(err)
		}
		f, err := fileutil.TryLockFile(filepath.Join(dir.WAL(), "0-0.wal"), os.O_WRONLY|os.O_CREATE, 0o600)
		if err != nil {
			t.Fatal(err)
		}
		err = dir.AwaitLog()
		if !errors.Is(err, failure.ErrDirInUse) || errors.Is(err, failure.ErrDamaged) || !strings.Contains(err.Error(), "fuser "+problem.ShellQuote(f.Name())) {
			t.Errorf("a WAL that stays locked: %v", err)
		}
		time.AfterFunc(time.Second, func() { f.Close() })
		if err := dir.AwaitLog(); err != nil {
			t.Errorf("a WAL that is locked for a second: %v", err)
		}
	})
}
