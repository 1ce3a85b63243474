package judge

import "github.com/quorate/quorate/cluster-test/history"

// The operation kinds of shared files. N identifies a directory's contents, and Fence is its version number.
const (
	FilesPut  = "put files"
	FilesRead = "read files" // a reader has read an entire version; No: the version was incomplete
)

// Files checks the versions of one name. What a machine reads after a bit of its files has flipped is not checked.
func Files(h []history.Op) Verdict {
	v := newVerdict(h)
	puts, numbered := map[int64]history.Op{}, map[int64]history.Op{}
	var done, reads []history.Op
	corrupted := map[string]bool{}
	for _, o := range h {
		corrupted[o.Name] = corrupted[o.Name] || o.Kind == FileCorrupted
		if o.Kind != FilesPut && (o.Kind != FilesRead || corrupted[nodeOf(o.Process)]) {
			continue
		}
		v.count(o)
		switch {
		case o.Kind == FilesPut:
			puts[o.N] = o
			if o.Result == history.OK {
				done = append(done, o)
			}
		case o.Result == history.No:
			v.addViolation("a reader never sees half a directory", "%v", o)
		case o.Result == history.OK:
			reads = append(reads, o)
		}
		if o.Result != history.OK {
			continue
		}
		if other, ok := numbered[o.Fence]; ok && other.N != o.N {
			v.addViolation("a number stands for one directory", "%v and %v", o, other)
		}
		numbered[o.Fence] = o
	}
	var newest history.Op
	forEachInCallOrder(done, done, func(o history.Op, ended []history.Op) {
		for _, e := range ended {
			if e.Fence > newest.Fence {
				newest = e
			}
		}
		if o.Fence <= newest.Fence {
			v.addViolation("versions grow", "%v after %v", o, newest)
		}
	})
	last := map[string]history.Op{}
	forEachInCallOrder(reads, nil, func(o history.Op, _ []history.Op) {
		switch put, ok := puts[o.N]; {
		case !ok || put.Result == history.No:
			v.addViolation("after a put has failed, the former version stays", "%v, put by %v", o, put)
		case put.Result == history.OK && put.Fence != o.Fence:
			v.addViolation("a put counts once", "%v, put by %v", o, put)
		}
		if was := last[o.Process]; o.Fence < was.Fence {
			v.addViolation("a machine never goes back to an older version", "%v after %v", o, was)
		}
		last[o.Process] = o
	})
	return *v
}
