package rules

import "slices"

// maxMarks bounds the marks in a received answer. A correct node sends far fewer.
const maxMarks = 128

// A Mark names an entry of a raft log.
type Mark struct {
	Index uint64 `json:"i"`
	Term  uint64 `json:"t"`
	Sum   uint32 `json:"s,omitempty"` // a checksum of its content; 0 if the log no longer has the entry
}

// A History describes a member's log, even if the member is stopped.
type History struct {
	Cluster RaftID `json:"cluster"` // etcd's cluster ID. Logs with different IDs cannot be compared
	Member  RaftID `json:"member"`
	End     uint64 `json:"end"` // the last entry on its disk, committed or not; math.MaxUint64 while the member starts

	// The entries up to Committed are committed. Voters are those at that entry, or at a later committed one.
	Committed uint64   `json:"committed,omitempty"`
	Voters    []RaftID `json:"voters,omitempty"`

	// Marks has only committed entries: the first known one of each recent term, the last one, and those that differ
	// from another member's marks.
	Marks []Mark `json:"marks,omitempty"`

	// Last is the log's last entry, committed or not. Applied is the last entry in the database, without a Sum. Both
	// are zero while the member starts or runs.
	Last    Mark `json:"last,omitzero"`
	Applied Mark `json:"applied,omitzero"`

	// Found has this log's entries at the indexes where the logs of stopped members end; see [Sought]. A stopped member
	// that finds its last entry here knows that its log is a prefix of this one.
	Found []Mark `json:"found,omitempty"`
}

// Contradicts reports whether the two entries cannot be in the same log. Within one log, terms never decrease.
func (m Mark) Contradicts(o Mark) bool {
	switch {
	case m.Index < o.Index:
		return m.Term > o.Term
	case m.Index > o.Index:
		return m.Term < o.Term
	}
	contentDiffers := m.Sum != o.Sum && m.Sum != 0 && o.Sum != 0
	return m.Term != o.Term || contentDiffers
}

// divergesAt returns the lowest index at which the two members are known to have committed different entries, or 0.
func (h *History) divergesAt(o *History) (at uint64) {
	for _, a := range h.Marks {
		for _, b := range o.Marks {
			if i := min(a.Index, b.Index); a.Contradicts(b) && (at == 0 || i < at) {
				at = i
			}
		}
	}
	return at
}

func (h *History) contradicts(o *History) bool { return h.divergesAt(o) != 0 }

func (h *History) hasVoter(id RaftID) bool { return slices.Contains(h.Voters, id) }

func (h *History) quorum() int { return Quorum(len(h.Voters)) }

// torn reports whether the log has lost entries that the database has. No member ever starts on such a log.
func (h *History) torn() bool { return h.Applied.Index > h.End }

// appliedBeyond reports whether the database of h's member is ahead of its own log, and has an entry that the log o
// lacks.
func (h *History) appliedBeyond(o *History) bool {
	return h.torn() && (h.Applied.Index > o.End || slices.ContainsFunc(o.Marks, h.Applied.Contradicts))
}

// lastCommitted returns the last mark up to Committed, or the zero Mark.
func (h *History) lastCommitted() (last Mark) {
	for _, m := range h.Marks {
		if m.Index > last.Index && m.Index <= h.Committed {
			last = m
		}
	}
	return last
}

// lacks reports whether the log surely does not have the entry at p.
func (h *History) lacks(p Position) bool {
	endsInEarlierTerm := h.Last.Term != 0 && h.Last.Term < p.Term
	return h.End < p.Index || endsInEarlierTerm
}

// prefixOf reports whether h, the log of a stopped member, is proven to be a prefix of the other log, the parameter
// long. raft appends an entry only to a log that has all entries before it, so one common entry proves those too. The
// absence of a contradiction proves nothing, since the other log may have been compacted.
//
// h may end with entries that were never committed, and that a later leader has replaced in the other log. In that case
// it is enough that the other log has the last committed entry of h.
func (h *History) prefixOf(long *History) bool {
	if h.Last == (Mark{}) || h.contradicts(long) {
		return false
	}
	hasLast := slices.Contains(long.Found, h.Last)
	hasCommitted := slices.Contains(long.Found, h.lastCommitted())
	restReplaced := slices.ContainsFunc(slices.Concat(long.Marks, long.Found), func(m Mark) bool {
		return m.Index <= h.Last.Index && m.Term > h.Last.Term
	})
	return hasLast || (hasCommitted && restReplaced)
}

// Sought returns the indexes that this node must look up in its log for [History.Found], in ascending order. Members
// that have stopped need these entries to prove that their logs are prefixes of this one. If this node has stopped, it
// also looks for the last committed entries of the others, in case it has received meanwhile the entries that it
// lacked.
func Sought(s State, v View) (indexes []uint64) {
	d := decision{s: &s, v: &v}
	for i := range v.Nodes {
		a := d.answer(i)
		if a == nil || !d.comparable(a) {
			continue
		}
		if a.Yields == s.Cluster() && a.History.Last != (Mark{}) {
			indexes = append(indexes, a.History.Last.Index, a.History.lastCommitted().Index)
		}
		theirs := a.History.lastCommitted().Index
		lackedWrites := s.Yields != nil && s.Yields.Index != 0
		if lackedWrites && s.Yields.Index <= theirs && theirs <= v.Log.End {
			indexes = append(indexes, theirs)
		}
	}
	slices.Sort(indexes)
	return slices.Compact(indexes[:min(len(indexes), maxMarks)])
}
