package memberdir

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"

	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// currentMembers returns the database's member list, with the later changes that only the WAL in dir has. The database
// is committed after the WAL, so after a kill its list can be stale. A voter with a stale list would not know that it
// has a partner, and would start without asking whether that partner has taken over.
func currentMembers(dir string, db *dbInfo, log *walInfo) ([]Listed, error) {
	changes, err := confChangesAfter(dir, db.applied, log)
	if err != nil {
		return db.members, err
	}
	list := slices.Clone(db.members)
	for _, e := range changes {
		if list, err = applyConfChange(list, e, e.GetIndex() <= log.commit); err != nil {
			return db.members, fmt.Errorf("decode the membership change in entry %d: %w", e.GetIndex(), err)
		}
	}
	return list, nil
}

// confChangesAfter returns the WAL's membership changes above the index applied, oldest first. last describes the last
// segment. If a raft snapshot has left a gap above that index, the result is empty.
func confChangesAfter(dir string, applied uint64, last *walInfo) (changes []*raftpb.Entry, err error) {
	names, err := listSegments(dir)
	if err != nil {
		return nil, err
	}
	for i, name := range names {
		segment := last
		if i < len(names)-1 {
			if allApplied := firstIndex(names[i+1]) <= applied+1; allApplied {
				continue
			}
			if segment, err = readSegment(dir, name); err != nil {
				return nil, err
			}
		}
		if segment.snapshotIndex > applied {
			return nil, nil
		}
		if segment.replacesFrom > 0 {
			changes = entriesBefore(changes, segment.replacesFrom)
		}
		changes = append(changes, segment.confChanges...)
	}
	return changes[len(entriesBefore(changes, applied+1)):], nil
}

// entriesBefore returns the entries below that index. The entries must be sorted by index.
func entriesBefore(entries []*raftpb.Entry, index uint64) []*raftpb.Entry {
	n, _ := slices.BinarySearchFunc(entries, index, func(e *raftpb.Entry, index uint64) int { return cmp.Compare(e.GetIndex(), index) })
	return entries[:n]
}

// applyConfChange returns the list after a membership change. A new learner counts even if the WAL does not mark its
// entry as committed, because that mark reaches the disk only with a later entry. This is safe: a learner has no vote.
func applyConfChange(list []Listed, e *raftpb.Entry, committed bool) ([]Listed, error) {
	var change raftpb.ConfChange
	if err := proto.Unmarshal(e.GetData(), &change); err != nil {
		return nil, err
	}
	kind := change.GetType()
	counts := committed || kind == raftpb.ConfChangeAddLearnerNode
	if !counts || kind == raftpb.ConfChangeUpdateNode {
		return list, nil
	}
	isSubject := func(m Listed) bool { return m.ID == change.GetNodeId() }
	if kind == raftpb.ConfChangeRemoveNode {
		return slices.DeleteFunc(list, isSubject), nil
	}
	var added membership.ConfigChangeContext
	if err := json.Unmarshal(change.GetContext(), &added); err != nil {
		return nil, err
	}
	switch i := slices.IndexFunc(list, isSubject); {
	case i >= 0 && added.IsPromote:
		list[i].Learner = false
	case i < 0 && !added.IsPromote:
		list = append(list, Listed{ID: change.GetNodeId(), Name: added.Name, Learner: added.IsLearner})
	}
	return list, nil
}
