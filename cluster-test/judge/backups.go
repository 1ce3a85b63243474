package judge

import "github.com/quorate/quorate/cluster-test/history"

// The kinds of operations on the copies of snapshots. Item is the name, and N the revision.
const (
	Copied    = "snapshot copied" // a node has made it; Live: a person had saved the snapshot
	CopyFound = "copy found"      // it is there at the end of the run; No: it is damaged
)

// Backups judges the directory into which the nodes copy their snapshots.
//
// It demands:
//   - Each copy opens, and has the revision of its snapshot.
//   - The copy of each saved snapshot stays, and so does the last automatic one.
func Backups(h []history.Op) Verdict {
	v := &Verdict{Counts: map[string]int{}}
	found := map[string]history.Op{}
	var saved, last []history.Op
	for _, o := range h {
		switch {
		case o.Kind == Copied && o.Live:
			saved = append(saved, o)
		case o.Kind == Copied:
			last = []history.Op{o}
		case o.Kind == CopyFound:
			found[o.Item] = o
			if o.Result != history.OK {
				v.broken("each copy of a snapshot opens", "%v", o)
			}
		}
	}
	for _, o := range append(saved, last...) {
		if f, stays := found[o.Item]; !stays {
			v.broken("saved copies and the last one stay", "%v", o)
		} else if f.N != o.N {
			v.broken("each copy of a snapshot opens", "%v, after %v", f, o)
		}
	}
	return *v
}
