package memberdir

import (
	"cmp"
	"hash/crc32"
	"slices"

	"go.etcd.io/raft/v3/raftpb"
)

// A Mark names an entry of a raft log, so that two logs can be compared.
type Mark struct {
	Index, Term uint64
	Sum         uint32 // a checksum of its content; 0 if that is not known
}

// MarkOf returns the mark of an entry. A change of members has no Sum, since each founder writes the first ones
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

func (l Marks) find(index uint64) (int, bool) {
	return slices.BinarySearchFunc(l, index, func(m Mark, i uint64) int { return cmp.Compare(m.Index, i) })
}

// before returns the marks below that index.
func (l Marks) before(index uint64) Marks {
	if n := len(l); n == 0 || l[n-1].Index < index {
		return l
	}
	at, _ := l.find(index)
	return l[:at]
}

// At returns the marks that it has of these indexes.
func (l Marks) At(indexes []uint64) (found Marks) {
	for _, index := range indexes {
		if at, ok := l.find(index); ok {
			found = append(found, l[at])
		}
	}
	return found
}

// briefTerms is how many terms Brief covers.
const briefTerms = 8

// Brief returns the first mark of each of the last terms, and the last mark. Two logs that have parted in
// different terms contradict each other in these.
func (l Marks) Brief() (brief Marks) {
	for end := len(l); end > 0 && len(brief) < briefTerms; {
		end, _ = slices.BinarySearchFunc(l[:end], l[end-1].Term, func(m Mark, term uint64) int { return cmp.Compare(m.Term, term) })
		brief = append(brief, l[end])
	}
	slices.Reverse(brief)
	if len(l) > 0 && brief[len(brief)-1] != l[len(l)-1] {
		brief = append(brief, l[len(l)-1])
	}
	return brief
}

// keptMarks is how many marks of a stopped member stay in memory, beside those of Brief. A running one has as many.
const keptMarks = 5000

// committed returns the marks of the entries up to that index.
func (l Marks) committed(index uint64) Marks {
	l = l.before(index + 1)
	recent := l[max(0, len(l)-keptMarks):]
	if len(recent) == 0 {
		return nil
	}
	return slices.Concat(l.Brief().before(recent[0].Index), recent)
}
