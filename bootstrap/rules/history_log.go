package rules

import "slices"

// maxMarks bounds History.Marks and History.Found in a received answer. A correct node sends far fewer.
const maxMarks = 128

// A Mark identifies an entry of a raft log.
type Mark struct {
	Index uint64 `json:"i"`
	Term  uint64 `json:"t"`
	Sum   uint32 `json:"s,omitempty"` // a checksum of its content; 0 if the log no longer has the entry
}

// A History is a summary of a member's raft log. Nodes send it to each other, even while their members are stopped, to
// detect logs that have lost committed entries or have diverged.
type History struct {
	Cluster RaftID `json:"cluster"` // etcd's cluster ID. Logs with different IDs cannot be compared
	Member  RaftID `json:"member"`
	End     uint64 `json:"end"` // the last index on disk, committed or not; math.MaxUint64 while the member starts

	// Committed is the member's commit index. Voters lists the cluster's voters as of that index, or as of a later
	// committed entry.
	Committed uint64   `json:"committed,omitempty"`
	Voters    []RaftID `json:"voters,omitempty"`

	// Marks is a sample of the committed entries. It holds the last committed entry, and the first known entry of each
	// recent term. If an entry of this log contradicts another member's sample, Marks holds that entry too.
	Marks []Mark `json:"marks,omitempty"`

	// Last is the log's last entry, committed or not. Applied is the last entry that was applied to the database; its
	// Sum is not set. Both are zero while the member starts or runs.
	Last    Mark `json:"last,omitzero"`
	Applied Mark `json:"applied,omitzero"`

	// Found holds the entries that this node has looked up in its log; [Sought] chooses their indexes. If another,
	// stopped member finds its own last entry here, that member's log is a prefix of this log.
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

// isTruncated reports whether the log has lost entries that the member's database has already applied. No member ever
// starts on such a log.
func (h *History) isTruncated() bool { return h.Applied.Index > h.End }

// appliedBeyond reports whether h's database has applied an entry that neither h nor o contains.
func (h *History) appliedBeyond(o *History) bool {
	return h.isTruncated() && (h.Applied.Index > o.End || slices.ContainsFunc(o.Marks, h.Applied.Contradicts))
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

// isPrefixOf reports whether h, the log of a stopped member, is provably a prefix of long. By raft's log matching
// property it is if long has the last entry of h. The absence of a conflict is no proof, since long may be compacted.
//
// h may end with entries that were never committed, and that a later leader has replaced in the other log. In that case
// it is enough that the other log has the last committed entry of h.
func (h *History) isPrefixOf(long *History) bool {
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

// Sought returns the indexes that this node must look up in its own log to fill [History.Found], in ascending order.
// There are two cases:
//
//   - Another member has stopped after a comparison of logs. This node looks up the indexes of that member's last entry
//     and last committed entry. That member needs the result to prove that its log is a prefix of this node's log.
//   - This node has itself stopped because it lacked entries. It looks up the index of each other member's last
//     committed entry. The result shows whether this node has received the missing entries after all.
func Sought(s State, v View) (indexes []uint64) {
	d := newDecision(&s, &v)
	for i := range v.Nodes {
		st := d.lastStatus(i)
		if st == nil || !d.isComparable(st) {
			continue
		}
		if st.SupersededBy == s.Cluster() && st.History.Last != (Mark{}) {
			indexes = append(indexes, st.History.Last.Index, st.History.lastCommitted().Index)
		}
		theirs := st.History.lastCommitted().Index
		lackedWrites := s.Superseded != nil && s.Superseded.Index != 0
		if lackedWrites && s.Superseded.Index <= theirs && theirs <= v.Log.End {
			indexes = append(indexes, theirs)
		}
	}
	slices.Sort(indexes)
	return slices.Compact(indexes[:min(len(indexes), maxMarks)])
}
