package rules

import (
	"cmp"
	"slices"
)

// raft assumes that a disk keeps what it has synced. A disk that is set back breaks that assumption, and raft
// cannot notice it. So the members compare their logs themselves.

// maxMarks bounds the marks in a received answer. A correct node sends far fewer.
const maxMarks = 128

// A Mark names a committed entry of a raft log.
type Mark struct {
	Index uint64 `json:"i"`
	Term  uint64 `json:"t"`
	Sum   uint32 `json:"s,omitempty"` // a checksum of its content; 0 if the log no longer has the entry
}

// A History describes a member's log, even if the member is stopped.
type History struct {
	Cluster RaftID `json:"cluster"` // etcd's cluster ID. Logs with different IDs cannot be compared
	Member  RaftID `json:"member"`
	End     uint64 `json:"end"` // the last entry on its disk, committed or not

	// The entries up to Committed are committed. Voters are those at that entry, or at a later committed one.
	Committed uint64   `json:"committed,omitempty"`
	Voters    []RaftID `json:"voters,omitempty"`

	// Marks has the first known entry of each recent term, the last committed entry, and the entries that differ from
	// another member's marks.
	Marks []Mark `json:"marks,omitempty"`
}

// Contradicts reports whether the two entries cannot be in the same log. Within one log, terms never decrease.
func (m Mark) Contradicts(o Mark) bool {
	if m.Index == o.Index {
		return m.Term != o.Term || m.Sum != o.Sum && m.Sum != 0 && o.Sum != 0
	}
	return m.Index < o.Index && m.Term > o.Term || m.Index > o.Index && m.Term < o.Term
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

// logs returns this round's answers of the members whose logs can be compared with this node's.
func (d *decision) logs() (all []*Answer) {
	for i := range d.v.Nodes {
		if a := d.fresh(i); a != nil && d.comparable(a) {
			all = append(all, a)
		}
	}
	return all
}

func (d *decision) comparable(a *Answer) bool {
	return d.v.Log != nil && a.History != nil && a.History.Cluster == d.v.Log.Cluster && a.History.Member != d.v.Log.Member
}

// history stops a member whose log must not be served. It returns an empty Kind if the member may go on.
func (d *decision) history() (Kind, []Reason) {
	if !d.s.Member || d.v.Log == nil || d.plan.Damage == DamageMissing {
		return "", nil
	}
	if y := cmp.Or(d.contradicted(), d.behind()); y != nil {
		return d.yield(y)
	}
	return "", nil
}

// contradicted returns why this member must stop, if another member has committed different entries. This member keeps
// running, with a notice, if the voters that do not contradict it are a quorum and no contradicting log is longer. With
// a shorter log it would reissue fences that the other member has already issued.
func (d *decision) contradicted() *Yield {
	own := d.v.Log
	var longest *Yield
	agree, shorter := len(own.Voters), false
	for _, a := range d.logs() {
		at := own.divergesAt(a.History)
		if at == 0 {
			continue
		}
		if slices.Contains(own.Voters, a.History.Member) {
			agree--
		}
		shorter = shorter || own.End < a.History.Committed
		y := d.yieldTo(a, since(own, at), since(a.History, at))
		if longest == nil || y.Theirs > longest.Theirs {
			longest = y
		}
	}
	if longest != nil && !shorter && agree >= Quorum(len(own.Voters)) {
		r := d.yielded(longest)
		r.Code = "history-differs-there"
		d.plan.Notices = append(d.plan.Notices, r)
		return nil
	}
	return longest
}

// since counts the committed entries from that index on.
func since(h *History, at uint64) uint64 { return max(h.Committed, at) - at + 1 }

// behind returns why this member must stop, if a quorum of voters, including this member, lacks an entry that another
// member knows to be committed. Every quorum once had a voter with that entry, so a disk has lost it. These voters
// could elect a leader and continue without the entry. If a running voter has the entry, the lagging voters with the
// lowest IDs keep running, as long as they are fewer than a quorum. They can then elect only that voter, and catch up.
//
// A log's end counts only if it was read after the entry was known to be committed; otherwise it shows mere lag.
// This node's end is read after the round. The ends of other voters are compared with the round before.
func (d *decision) behind() *Yield {
	own := d.v.Log
	lacks := func(has *History, others []*Answer) bool {
		lacking, before, held := 1, 0, false
		for _, a := range others {
			switch {
			case !slices.Contains(has.Voters, a.History.Member):
			case a.History.End >= has.Committed:
				held = held || a.Runs != 0
			case a.Runs != 0 && a.History.Member < own.Member:
				before++
				fallthrough
			default:
				lacking++
			}
		}
		if held {
			lacking = before + 1
		}
		return slices.Contains(has.Voters, own.Member) && own.End < has.Committed && lacking >= Quorum(len(has.Voters))
	}
	logs := d.logs()
	for _, a := range logs {
		if lacks(a.History, nil) {
			return d.yieldTo(a, 0, a.History.Committed-own.End)
		}
	}
	for _, a := range d.v.Earlier {
		if d.comparable(a) && lacks(a.History, logs) {
			return d.yieldTo(a, 0, a.History.Committed-own.End)
		}
	}
	for _, a := range logs {
		if a.Yields == d.home() && own.divergesAt(a.History) == 0 && a.History.End < own.Committed && d.leader() == nil && !d.v.Leads {
			d.plan.Notices = append(d.plan.Notices, Reason{Code: "history-lost-there", Nodes: []NodeRef{d.ref(a.ID)}, Have: int(own.Committed - a.History.End)})
			break
		}
	}
	return nil
}

func (d *decision) yieldTo(a *Answer, ours, theirs uint64) *Yield {
	return &Yield{Home: d.home(), By: a.ID, Name: a.Name, Member: a.History.Member, Ours: ours, Theirs: theirs}
}

// yielded returns the reason for which the node has stopped.
func (d *decision) yielded(y *Yield) Reason {
	by := d.ref(y.By)
	by.Name = cmp.Or(by.Name, y.Name)
	r := Reason{Code: "taken-over", Nodes: []NodeRef{by}, Roster: y.Home, Have: int(y.Ours), Want: int(y.Theirs)}
	switch {
	case y.Member != 0 && y.Ours == 0:
		r.Code = "history-lost"
	case y.Member != 0:
		r.Code = "history-differs"
	}
	return r
}

// withdrawn reports whether the reason for the stop y is gone. Either the other node has given up the log for which
// this node stopped, or every quorum again has a voter with the lost entries. Silence is not enough. Nor is an answer
// without a log, since the log may only be unreadable.
func (d *decision) withdrawn(y *Yield) bool {
	if y.Ours == 0 && d.recovered(y) {
		return true
	}
	for i := range d.v.Nodes {
		if a := d.fresh(i); a != nil && a.ID == y.By {
			return a.Applies && a.Home == y.Home || d.comparable(a) && a.History.Member != y.Member
		}
	}
	return false
}

func (d *decision) recovered(y *Yield) bool {
	logs := d.logs()
	by := slices.IndexFunc(logs, func(a *Answer) bool { return a.History.Member == y.Member })
	if by < 0 {
		return false
	}
	has, have := logs[by].History, 0
	for _, a := range logs {
		if slices.Contains(has.Voters, a.History.Member) && a.History.Committed >= d.v.Log.End+y.Theirs && has.divergesAt(a.History) == 0 {
			have++
		}
	}
	return have > len(has.Voters)-Quorum(len(has.Voters))
}

// Disputed reports whether this node has stopped for the log of another member, and that member's node answers
// with its log. A person may then give up this node's data, although the cluster has no leader.
func Disputed(s State, v View) bool {
	d := decision{s: &s, v: &v}
	return s.Yields != nil && s.Yields.Member != 0 && slices.ContainsFunc(d.logs(), func(a *Answer) bool { return a.History.Member == s.Yields.Member })
}
