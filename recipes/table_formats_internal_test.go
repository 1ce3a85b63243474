//go:build full

package recipes

import (
	"context"
	"fmt"
	"math"
	"strings"
	"testing"
	"time"
)

// Builds of different versions share a table's rows by these locks.
func TestRowLocksGolden(t *testing.T) {
	var b strings.Builder
	table := &Table[int]{prefix: "cameras/"}
	apply := &reconcileLoop[int]{table: table, name: "cameras"}
	apply.Among = &Registration{}
	for part := range apply.partNames {
		fmt.Fprintln(&b, assignmentLockName("a/b", part))
	}
	run := &reconcileLoop[int]{table: table, name: "cameras", Reconciler: Reconciler[int]{Among: apply.Among, Run: ignoreRow}}
	for _, key := range []string{"c1", "c2", "c3", "hq/door", "größe", "a#1", strings.Repeat("k", 255)} {
		fmt.Fprintf(&b, "%.20s %s %s\n", key, apply.partOf(table.prefix+key), assignmentLockName("recorders", run.partOf(table.prefix+key)))
	}
	golden(t, "row-locks.txt", b.String())
}

func ignoreRow(context.Context, Row[int], *Held) error { return nil }

// A cursor passes between the builds of a cluster.
func TestCursorGolden(t *testing.T) {
	var b strings.Builder
	for _, order := range []string{
		"", encodeIndexKey("a\x00b"), encodeIndexKey([2]string{"a", "b"}), encodeIndexKey(true), encodeIndexKey(-2), encodeIndexKey(uint8(3)),
		encodeIndexKey(-1.5), encodeIndexKey(float32(2)), encodeIndexKey(math.NaN()), encodeIndexKey(time.Unix(1767225600, 1e6)),
	} {
		fmt.Fprintln(&b, indexEntry[int]{order, &decodedRow[int]{key: "hq/door"}}.cursor())
	}
	golden(t, "cursors.txt", b.String())
}

// No cursor leads out of its range, and each position has a cursor that resumes behind it.
func FuzzCursor(f *testing.F) {
	for _, seed := range []string{"~", "~AA", "~____", "~AGIAAWs", "c100", "~\n"} {
		f.Add(seed, false)
		f.Add(seed, true)
	}
	f.Fuzz(func(t *testing.T, text string, reverse bool) {
		whole := Range[int, string]{index: &indexState[int]{}, from: encodeIndexKey("a"), end: encodeIndexKey("c")}
		r := whole
		if err := r.resume(PageOptions{Cursor: text, Reverse: reverse}); err == nil && (r.from < whole.from || r.end > whole.end) {
			t.Errorf("the range is now %q to %q", r.from, r.end)
		}
		r, last := whole, indexEntry[int]{encodeIndexKey("b"), &decodedRow[int]{key: text}}
		if err := r.resume(PageOptions{Cursor: last.cursor()}); err != nil || r.from != last.position()+"\x00" {
			t.Errorf("it resumes at %q: %v", r.from, err)
		}
	})
}
