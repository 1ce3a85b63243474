package backup

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/quorate/quorate/internal/disk"
	"github.com/quorate/quorate/node/internal/datadir"
)

// Revisions and clocks go back when a disk is rolled back, so a counter orders the copies in a directory. Each receipt
// has a companion file NAME.order with one line: 1 NUMBER HISTORY "NODE".
const (
	orderSuffix = ".order"
	orderFormat = "1 %d %d %q\n"
)

// An orderedCopy is a snapshot copy with its sequence number.
type orderedCopy struct {
	datadir.Snapshot
	number  uint64 // counts the copies, from 1
	history uint64 // counts the rollbacks before it
	node    string // that has made the copy; empty if that is not known
}

// An copyOrder has the copies of one cluster, the oldest first.
type copyOrder []orderedCopy

// newestOf returns the copy with the highest revision in that history. Within one history, revisions only grow.
func (o copyOrder) newestOf(history uint64) (newest orderedCopy) {
	for _, c := range o {
		if c.history == history && c.Revision >= newest.Revision {
			newest = c
		}
	}
	return newest
}

// endsHistory reports whether c is the newest copy from before a rollback. Its last writes may exist nowhere else.
func (o copyOrder) endsHistory(c orderedCopy) bool {
	return c.history != o[len(o)-1].history && c.Name() == o.newestOf(c.history).Name()
}

// with returns the order after that node has copied s.
func (o copyOrder) with(s datadir.Snapshot, node string) copyOrder {
	if len(o) == 0 {
		return copyOrder{{Snapshot: s, number: 1, node: node}}
	}
	last := o[len(o)-1]
	sameName := func(c orderedCopy) bool { return c.Name() == s.Name() }
	at := slices.IndexFunc(o, sameName) // a node that starts copies its newest snapshot again
	if sameName(last) || (at >= 0 && o.endsHistory(o[at])) {
		return o
	}
	next := orderedCopy{Snapshot: s, number: last.number + 1, history: last.history, node: node}
	newest := o.newestOf(last.history)
	// A member that takes over the copying begins with a snapshot that it has taken earlier.
	onlyLags := node != last.node && !s.At.After(newest.At)
	if s.Revision < newest.Revision && !onlyLags {
		next.history++
	}
	return append(slices.DeleteFunc(slices.Clone(o), sameName), next)
}

// surplus returns the copies to delete: all but the last keep, and the newest of each history.
func (o copyOrder) surplus(keep int) []orderedCopy {
	return slices.DeleteFunc(slices.Clone(o[:max(0, len(o)-keep)]), func(c orderedCopy) bool {
		return c.Name() == o.newestOf(c.history).Name()
	})
}

// readOrder reads the order of the copies, which are sorted by revision, the highest first. unnumbered are those that an
// older version has made.
func readOrder(receipts string, copies []datadir.Snapshot) (stored copyOrder, unnumbered []datadir.Snapshot, err error) {
	for _, s := range slices.Backward(copies) {
		c := orderedCopy{Snapshot: s}
		text, err := os.ReadFile(filepath.Join(receipts, s.Name()+orderSuffix))
		switch {
		case err == nil:
			if _, err := fmt.Sscanf(string(text), orderFormat, &c.number, &c.history, &c.node); err == nil {
				stored = append(stored, c) // a copy with a corrupt order file is left out, and so never deleted
			}
		case !os.IsNotExist(err):
			return nil, nil, err
		default:
			unnumbered = append(unnumbered, s)
		}
	}
	slices.SortStableFunc(stored, func(a, b orderedCopy) int { return cmp.Compare(a.number, b.number) })
	return stored, unnumbered, nil
}

// updateOrder numbers the copies that lack a number, adds the one that the node has just made, and writes what has changed.
func updateOrder(receipts string, copies []datadir.Snapshot, made datadir.Snapshot, node string) (copyOrder, error) {
	stored, unnumbered, err := readOrder(receipts, copies)
	if err != nil {
		return nil, err
	}
	unnumbered = slices.DeleteFunc(unnumbered, func(s datadir.Snapshot) bool { return s.Name() == made.Name() })
	o := stored
	for _, s := range unnumbered {
		o = o.with(s, "")
	}
	o = o.with(made, node)
	for _, c := range o {
		if slices.Contains(stored, c) {
			continue
		}
		if err := writeSynced(filepath.Join(receipts, c.Name()+orderSuffix), fmt.Appendf(nil, orderFormat, c.number, c.history, c.node)); err != nil {
			return nil, err
		}
	}
	return o, disk.SyncCopyDir(receipts)
}

// writeSynced changes no mode and no owner, since many network file systems refuse that.
func writeSynced(path string, text []byte) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(text)
	return cmp.Or(err, f.Sync(), f.Close())
}
