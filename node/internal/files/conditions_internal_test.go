package files

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/filekeys"
	"github.com/quorate/quorate/node/internal/files/store"
)

// NewEtcd is set by the external tests, which may import nodetest.
var NewEtcd func(*testing.T) *clientv3.Client

// standing is a Keeper that does nothing by itself, as a process that stands still.
type standing struct {
	*Keeper
	t *testing.T
}

func newStanding(t *testing.T) standing {
	k := New(t.Context(), Config{ID: func() string { return "self" }, Dir: t.TempDir(), Log: slog.New(slog.DiscardHandler), Event: func(_, _ string) {}})
	k.etcd = NewEtcd(t)
	return standing{k, t}
}

func (s standing) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// set writes a key, and returns its revision. The node beside these tests takes no files.
func (s standing) set(key, value string) int64 {
	r, err := s.etcd.Put(s.t.Context(), key, value)
	s.must(err)
	return r.Header.Revision
}

// Whatever changes between the look and the commit, the version does not count.
func TestCommitConditions(t *testing.T) {
	t.Parallel()
	s := newStanding(t)
	for _, changed := range []string{filekeys.Next("x"), filekeys.Now("x"), filekeys.HasKey("other", "x"), "guard", "nothing"} {
		guard := clientv3.Compare(clientv3.ModRevision("guard"), "=", s.set("guard", ""))
		p := &put{Keeper: s.Keeper, name: "x", terms: filekeys.Terms{Guard: &guard}, record: filekeys.Record{V: 1, Sum: strings.Repeat("a", 64), Put: "mine"}}
		now, next := record{revision: s.set(filekeys.Now("x"), "")}, record{revision: s.set(filekeys.Next("x"), "")}
		s.view.has["x"] = map[string]has{}
		for _, node := range []string{"self", "other"} {
			s.view.machines[node] = filekeys.Machine{}
			s.view.has["x"][node] = has{filekeys.Has{Sums: []string{p.record.Sum}}, s.set(filekeys.HasKey(node, "x"), "")}
		}
		_, copies, _ := p.count(nil)
		s.set(changed, "")
		if _, ok, err := p.commit(t.Context(), now, next, copies); p.unsure == 0 && (err != nil || ok != (changed == "nothing")) {
			t.Errorf("%s has changed, and the version counts: %t (%v)", changed, ok, err)
		}
	}
}

func TestCensusIsAwaited(t *testing.T) {
	t.Parallel()
	p := &put{Keeper: New(t.Context(), Config{ID: func() string { return "self" }}), name: "x", census: census{taken: time.Now().Add(time.Hour), awaited: []string{"slow", "dead"}}}
	p.view.machines["self"], p.view.has["x"] = filekeys.Machine{}, map[string]has{"self": {Has: filekeys.Has{Sums: []string{""}}}}
	if got, _, _ := p.count(map[string]string{"slow": "address"}); got != (tally{whole: 1, coming: 1}) {
		t.Errorf("%+v", got)
	}
}

// A machine that has stood still removes no version which has come to count meanwhile.
func TestWithdrawalConditions(t *testing.T) {
	t.Parallel()
	s := newStanding(t)
	var sums []string
	for _, text := range []string{"counts soon", "counts"} {
		dir := t.TempDir()
		s.must(os.WriteFile(filepath.Join(dir, "f"), []byte(text), 0o600))
		src, err := store.Walk(t.Context(), dir)
		s.must(err)
		taken, err := s.store.TakeDir(t.Context(), "x", src, nil)
		s.must(err)
		taken.Release()
		sums = append(sums, taken.Sum)
	}
	lease, err := s.etcd.Grant(t.Context(), 3600)
	s.must(err)
	r := round{Keeper: s.Keeper, lease: lease.ID, written: map[string]written{}}
	seen := keys{now: record{filekeys.Record{V: 1, Number: 1, Sum: sums[1]}, s.set(filekeys.Now("x"), "")}}
	r.link("x", seen.now)
	if r.link("x", record{Record: filekeys.Record{V: 1, Number: 2, Sum: strings.Repeat("a", 64)}}); s.store.Current("x").Number != 1 {
		t.Fatal("the link names a version that is not here")
	}
	revision := s.set(filekeys.Now("x"), "")
	if r.tell("x", seen); !s.store.Whole("x", sums[0]) {
		t.Fatal("it has removed a version by an outdated view")
	}
	for seen.now.revision = revision; !r.tell("x", seen); {
	}
	if s.work.Wait(); s.store.Whole("x", sums[0]) {
		t.Error("it keeps a version that nobody needs")
	}
}
