package judge

import "github.com/quorate/quorate/cluster-test/history"

// The kinds of operations on files. N tells each directory from all others, and Fence is the number of its
// version.
const (
	FilesPut  = "put files"
	FilesRead = "read files" // a follower has read all of a version; No: it was not whole
)

// Files judges the versions of one name. What a machine reads after a bit of its files has flipped is not judged.
func Files(h []history.Op) Verdict {
	v := newVerdict(h)
	puts, numbered := map[int64]history.Op{}, map[int64]history.Op{}
	var done, reads []history.Op
	spoiled := map[string]bool{}
	for _, o := range h {
		spoiled[o.Name] = spoiled[o.Name] || o.Kind == Spoiled
		if o.Kind != FilesPut && (o.Kind != FilesRead || spoiled[nodeOf(o.Process)]) {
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
			v.broken("a reader never sees half a directory", "%v", o)
		case o.Result == history.OK:
			reads = append(reads, o)
		}
		if o.Result != history.OK {
			continue
		}
		if other, ok := numbered[o.Fence]; ok && other.N != o.N {
			v.broken("a number stands for one directory", "%v and %v", o, other)
		}
		numbered[o.Fence] = o
	}
	var newest history.Op
	before(done, done, func(o history.Op, ended []history.Op) {
		for _, e := range ended {
			if e.Fence > newest.Fence {
				newest = e
			}
		}
		if o.Fence <= newest.Fence {
			v.broken("versions grow", "%v after %v", o, newest)
		}
	})
	last := map[string]history.Op{}
	before(reads, nil, func(o history.Op, _ []history.Op) {
		switch put, ok := puts[o.N]; {
		case !ok || put.Result == history.No:
			v.broken("after a put has failed, the former version stays", "%v, put by %v", o, put)
		case put.Result == history.OK && put.Fence != o.Fence:
			v.broken("a put counts once", "%v, put by %v", o, put)
		}
		if was := last[o.Process]; o.Fence < was.Fence {
			v.broken("a machine never goes back to an older version", "%v after %v", o, was)
		}
		last[o.Process] = o
	})
	return *v
}
