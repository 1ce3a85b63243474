package judge

import "github.com/quorate/quorate/cluster-test/history"

// The operation kinds of snapshot copies. Item is the snapshot's name, and N its revision.
const (
	BackupWritten = "snapshot copied" // a node wrote the copy; Live: an operator had saved the snapshot
	BackupFound   = "copy found"      // the copy exists at the end of the run; No: it is corrupt
)

// Backups checks the directory into which the nodes copy their snapshots.
//
// It requires:
//   - Each copy opens, and has the revision of its snapshot.
//   - The copies of all saved snapshots and of the last automatic snapshot are retained.
func Backups(h []history.Op) Verdict {
	v := &Verdict{Counts: map[string]int{}}
	found := map[string]history.Op{}
	var saved, last []history.Op
	for _, o := range h {
		switch {
		case o.Kind == BackupWritten && o.Live:
			saved = append(saved, o)
		case o.Kind == BackupWritten:
			last = []history.Op{o}
		case o.Kind == BackupFound:
			found[o.Item] = o
			if o.Result != history.OK {
				v.addViolation("each copy of a snapshot opens", "%v", o)
			}
		}
	}
	for _, o := range append(saved, last...) {
		if f, exists := found[o.Item]; !exists {
			v.addViolation("saved copies and the last one stay", "%v", o)
		} else if f.N != o.N {
			v.addViolation("each copy of a snapshot opens", "%v, after %v", f, o)
		}
	}
	return *v
}
