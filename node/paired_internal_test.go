package node

import (
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/node/internal/datadir"
	"github.com/quorate/quorate/node/internal/testhook"
)

// secretOfTests is well-formed, and no cluster's.
const secretOfTests = "quorate1-777777777777777777777777777777777777777777777777777q-mwaxtmmr"

// formatOne is paired.json as the first version with pairing wrote it. Every later one must read it.
const formatOne = `{"format":1,"cluster":"paired-a","secret":"` + secretOfTests + `","trust":"` + secretOfTests +
	`","join":["10.0.0.1:4780"],"anew":true,"own":true,"with":"box1","kept":"kept-1","back":"kept-2","unpair":"aside"}`

func TestPairedFormat(t *testing.T) {
	want := paired{Format: 1, Cluster: "paired-a", Secret: secretOfTests, Trust: secretOfTests, Join: []string{"10.0.0.1:4780"},
		Anew: true, Own: true, With: "box1", Kept: "kept-1", Back: "kept-2", Unpair: unpairAside}
	if got, err := parsePaired([]byte(formatOne)); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v", got, err)
	}
	for text, say := range map[string]string{"": "damaged", "{}": "damaged", `{"format":2,"join":5}`: "newer version", strings.Replace(formatOne, "quorate1-", "quorate1-a", 1): "secret is damaged"} {
		if _, err := parsePaired([]byte(text)); err == nil || !strings.Contains(err.Error(), say) {
			t.Errorf("%q: %v", text, err)
		}
	}
}

func FuzzPaired(f *testing.F) {
	f.Add([]byte(formatOne))
	f.Fuzz(func(t *testing.T, b []byte) {
		if _, err := parsePaired(b); err != nil && strings.Contains(err.Error(), "quorate1-") {
			t.Errorf("a secret is quoted: %v", err)
		}
	})
}

// Accept and Unpair are cut off after each of their renames. The next start finishes them, and in the
// end the node has the data that it began with. cluster-test/pairing does this with SIGKILL.
func TestAcceptInterrupted(t *testing.T) {
	t.Parallel()
	b := newBox(t, "b")
	b.put(t, "k", "of b")
	id, dir := b.id(), b.dir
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
	away, back := []string{"etcd", "tls", "cluster.secret", "state.json"}, []string{"etcd", "cluster.secret", "state.json"}
	for done := range len(away) + 1 {
		must(paired{Cluster: "boxes", Secret: NewSecret(), Anew: true, Own: true}.write(dir))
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
		p := b.setup().file
		if b.id() == id || p.Anew || dir.HasMember() || !(datadir.Dir{Path: filepath.Join(dir.Path, p.Back)}).HasState() || p.Back == "" {
			t.Fatalf("after %d renames it is %s, and has kept %q", done, b.id(), p.Back)
		}
		b.Close()

		p.Unpair = unpairAside
		if done > 0 {
			_, err := dir.Reset(time.Now())
			must(err)
			p.Unpair = unpairBack
			move(p.Back, "", back[:done-1])
		}
		must(p.write(dir))
		b.start(t)
		if got := b.get(t, "k"); got != "of b" || b.id() != id || exists(dir.Paired()) {
			t.Fatalf("after %d renames of Unpair it reads %q as %s", done-1, got, b.id())
		}
		b.Close()
	}
}
