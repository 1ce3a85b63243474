//go:build unix

package core

import (
	"testing"

	"github.com/quorate/quorate/embed"
)

// A node has at most one snapshot of replaced data, and only while its disk has space for it.
func TestRetainReplacedData(t *testing.T) {
	n := newUnstartedCore(t)
	m, err := embed.StartVirtual(t.Context(), embed.Config{Name: "a", Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	defer m.Stop(t.Context())
	<-m.Ready()
	writeAndRetain := func(size int64) (revision int64) {
		if _, err := m.Client().Put(t.Context(), "k", ""); err != nil {
			t.Fatal(err)
		}
		n.memberConfig(nil).BeforeUnverifiedCopy(t.Context(), m, size)
		return m.Revision()
	}
	expect := func(when string, revision int64) {
		t.Helper()
		files, err := n.Dir.FormerSnapshots()
		if err != nil || len(files) != int(min(revision, 1)) || (revision > 0 && files[0].Revision != revision) {
			t.Fatalf("%s it has %v, want revision %d: %v", when, files, revision, err)
		}
	}
	if err := n.loadFiles(); err != nil {
		t.Fatal(err)
	}
	const huge = 1 << 60
	expect("at first", writeAndRetain(0))
	second := writeAndRetain(0)
	expect("after the second", second)
	writeAndRetain(huge)
	expect("without space for a third", second)
	n.Dir.ReclaimSpace(1, n.Log)
	expect("with enough space", second)
	n.Dir.ReclaimSpace(huge, n.Log)
	expect("when space is short", 0)
}
