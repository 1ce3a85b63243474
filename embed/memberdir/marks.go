package memberdir

import (
	"cmp"
	"hash/crc32"
	"slices"

	"go.etcd.io/raft/v3/raftpb"
)

// A Mark is the fingerprint of a raft log entry, so that two logs can be compared.
type Mark struct {
	Index, Term uint64
	Sum         uint32 // a checksum of its content; 0 if that is not known
}

// MarkOf returns the mark of an entry. A membership change has no Sum, since each founder writes the first ones
// by itself.
func MarkOf(e *raftpb.Entry) Mark {
	m := Mark{Index: e.GetIndex(), Term: e.GetTerm()}
	if e.GetType() == raftpb.EntryNormal {
		m.Sum = max(1, crc32.Checksum(e.GetData(), crc32.MakeTable(crc32.Castagnoli)))
	}
	return m
}

// Marks are entries of one log, by ascending index.
type Marks []Mark

func (ms Marks) find(index uint64) (int, bool) {
	return slices.BinarySearchFunc(ms, index, func(m Mark, i uint64) int { return cmp.Compare(m.Index, i) })
}

// before returns the marks below that index.
func (ms Marks) before(index uint64) Marks {
	if n := len(ms); n == 0 || ms[n-1].Index < index {
		return ms
	}
	pos, _ := ms.find(index)
	return ms[:pos]
}

// At returns the marks that it has of these indexes.
func (ms Marks) At(indexes []uint64) (found Marks) {
	for _, index := range indexes {
		if pos, ok := ms.find(index); ok {
			found = append(found, ms[pos])
		}
	}
	return found
}

// briefTerms is how many terms Brief covers.
const briefTerms = 8

// Brief returns the first mark of each of the last terms, and the last mark. Two logs that diverged in different terms
// conflict in these.
func (ms Marks) Brief() (brief Marks) {
	for end := len(ms); end > 0 && len(brief) < briefTerms; {
		end, _ = slices.BinarySearchFunc(ms[:end], ms[end-1].Term, func(m Mark, term uint64) int { return cmp.Compare(m.Term, term) })
		brief = append(brief, ms[end])
	}
	slices.Reverse(brief)
	if len(ms) > 0 && brief[len(brief)-1] != ms[len(ms)-1] {
		brief = append(brief, ms[len(ms)-1])
	}
	return brief
}

// maxRecentMarks is how many marks of a stopped member stay in memory, beside those of Brief. A running one has as
// many.
const maxRecentMarks = 5000

// committed returns the marks of the entries up to that index.
func (ms Marks) committed(index uint64) Marks {
	ms = ms.before(index + 1)
	recent := ms[max(0, len(ms)-maxRecentMarks):]
	if len(recent) == 0 {
		return nil
	}
	return slices.Concat(ms.Brief().before(recent[0].Index), recent)
}
