package node

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/quorate/quorate/node/internal/datadir"
	"github.com/quorate/quorate/node/internal/testhook"
)

// Accept and Unpair are interrupted after each rename. The next start completes them, and the node ends up with its
// original data. The simulation covers the same with power cuts.
func TestAcceptInterrupted(t *testing.T) {
	t.Parallel()
	b := newTestNode(t, "b")
	b.put(t, "k", "of b")
	id, dir := b.core.ID(), b.core.Dir
	b.Close()
	const kept = "kept-1-20260101T000000Z"
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	move := func(from, to string, names []string) {
		t.Helper()
		must(os.MkdirAll(filepath.Join(dir.Path, to), 0o700))
		for _, name := range names {
			if from := filepath.Join(dir.Path, from, name); exists(from) {
				must(os.Rename(from, filepath.Join(dir.Path, to, name)))
			}
		}
	}
	away, back := []string{"etcd", "tls", "cluster.secret", "state.copy", "state.json"}, []string{"etcd", "cluster.secret", "state.copy", "state.json"}
	for done := range len(away) + 1 {
		must(datadir.Paired{Cluster: "boxes", Secret: NewSecret(), ResetPending: true, WasStandalone: true}.Write(dir))
		if done > 0 {
			move("", kept, append(away[:done:done], "leases.json"))
		}
		if done == 1 { // this start fails in the middle of the reset
			obstacle := filepath.Join(dir.Path, kept, "tls")
			must(os.MkdirAll(filepath.Join(obstacle, "x"), 0o700))
			if n, err := Start(testhook.With(t.Context(), b.hook), b.cfg); err == nil {
				n.Close()
				t.Fatal("it starts")
			}
			must(os.RemoveAll(obstacle))
		}
		b.start(t)
		p := b.core.Setup().File
		if b.core.ID() == id || p.ResetPending || dir.HasMember() ||
			!(datadir.Dir{Path: filepath.Join(dir.Path, p.RestoreFrom)}).HasState() || p.RestoreFrom == "" {
			t.Fatalf("after %d renames it is %s, and has kept %q", done, b.core.ID(), p.RestoreFrom)
		}
		b.Close()

		p.Unpair = datadir.UnpairRetain
		if done > 0 {
			_, err := dir.Reset(time.Now())
			must(err)
			p.Unpair = datadir.UnpairRestore
			move(p.RestoreFrom, "", back[:done-1])
		}
		must(p.Write(dir))
		b.start(t)
		if got := b.get(t, "k"); got != "of b" || b.core.ID() != id || exists(dir.Paired()) {
			t.Fatalf("after %d renames of Unpair it reads %q as %s", done-1, got, b.core.ID())
		}
		b.Close()
	}
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return !errors.Is(err, fs.ErrNotExist)
}
