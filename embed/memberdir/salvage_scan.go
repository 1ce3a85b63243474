package memberdir

import (
	"errors"
	"io"
	"os"
	"path/filepath"
)

// walCorruption says how much of a WAL is unreadable. Higher values are worse.
type walCorruption int

const (
	walIntact      walCorruption = iota // or it ends in a torn write that [Dir.RepairLog] removes
	walTailCorrupt                      // see [Remains.TailOnly]
	walCorrupt
)

// scanWAL reads each segment of a WAL as far as it can be read, and keeps the entries after the index applied.
func scanWAL(dir string, applied uint64) (t Tail, corruption walCorruption, err error) {
	t = Tail{applied: applied, votes: map[uint64]uint64{}}
	exists, err := containsWAL(dir)
	if !exists {
		return t, walCorrupt, err
	}
	names, err := listSegments(dir)
	if err != nil {
		return t, corruption, err
	}
	var owner uint64
	for i, name := range names {
		t.Member = 0
		path := filepath.Join(dir, name)
		err := t.readSegment(path)
		if file, ok := errors.AsType[*os.PathError](err); ok && file.Op == "open" { // a lack of rights or descriptors is not corruption
			return t, corruption, err
		}
		switch {
		case t.Member == 0:
			corruption = walCorrupt
		case i < len(names)-1:
			if err != nil || t.Index+1 < firstIndex(names[i+1]) {
				corruption = walCorrupt
			}
		case t.Index < applied, err != nil && !errors.Is(err, io.ErrUnexpectedEOF):
			corruption = max(corruption, classifyLastSegment(path, t.Index, t.Member))
		}
		owner = max(owner, t.Member)
	}
	t.Member = owner
	return t, corruption, nil
}

// classifyLastSegment locates the corruption of a segment whose last readable entry has that index.
func classifyLastSegment(path string, readable, member uint64) walCorruption {
	if commit, err := scanSegment(path, 0, member); err != nil || commit > readable {
		return walCorrupt
	}
	return walTailCorrupt
}
