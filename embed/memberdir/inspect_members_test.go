package memberdir

import (
	"encoding/json"
	"path/filepath"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/pkg/v3/pbutil"
	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"
	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/etcd/server/v3/storage/wal/walpb"
	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
)

func TestCurrentMembers(t *testing.T) {
	const segmentSize = 32 << 10
	defer func(was int64) { wal.SegmentSizeBytes = was }(wal.SegmentSizeBytes)
	wal.SegmentSizeBytes = segmentSize

	type step func(*wal.WAL) error
	entry := func(index uint64, kind raftpb.EntryType, data []byte) step {
		return func(w *wal.WAL) error {
			return w.Save(&raftpb.HardState{}, []*raftpb.Entry{{Index: &index, Term: new(uint64(1)), Type: &kind, Data: data}})
		}
	}
	change := func(kind raftpb.ConfChangeType) func(index, id uint64) step {
		return func(index, id uint64) step {
			member := membership.ConfigChangeContext{IsPromote: kind == raftpb.ConfChangeAddNode}
			member.ID = types.ID(id)
			member.Name = member.ID.String()
			member.IsLearner = kind == raftpb.ConfChangeAddLearnerNode
			text, err := json.Marshal(member)
			if err != nil {
				t.Fatal(err)
			}
			return entry(index, raftpb.EntryConfChange, pbutil.MustMarshalMessage(&raftpb.ConfChange{Type: &kind, NodeId: &id, Context: text}))
		}
	}
	admit := change(raftpb.ConfChangeAddLearnerNode)
	promote := change(raftpb.ConfChangeAddNode)
	remove := change(raftpb.ConfChangeRemoveNode)
	write := func(index uint64) step { return entry(index, raftpb.EntryNormal, nil) }
	endSegment := func(index uint64) step { return entry(index, raftpb.EntryNormal, make([]byte, 8*segmentSize)) }
	commit := func(index uint64) step {
		return func(w *wal.WAL) error { return w.Save(&raftpb.HardState{Commit: &index}, nil) }
	}
	snapshot := func(index uint64) step {
		return func(w *wal.WAL) error {
			return w.SaveSnapshot(&walpb.Snapshot{Index: &index, Term: new(uint64(2)), ConfState: &raftpb.ConfState{}})
		}
	}

	a := Listed{ID: 0xa, Name: "a"}
	voter := Listed{ID: 0xb, Name: "b"}
	learner := Listed{ID: 0xb, Name: "b", Learner: true}
	for _, tt := range []struct {
		name     string
		log      []step // the database has applied entry 5, and lists a alone
		segments int
		want     []Listed
	}{
		{"an applied change", []step{admit(5, 0xb), commit(5)}, 1, []Listed{a}},
		{"a learner", []step{admit(6, 0xb)}, 1, []Listed{a, learner}},
		{"a learner twice", []step{admit(6, 0xb), admit(7, 0xb)}, 1, []Listed{a, learner}},
		{"a proposed vote", []step{admit(6, 0xb), commit(6), promote(7, 0xb)}, 1, []Listed{a, learner}},
		{"a committed vote", []step{admit(6, 0xb), promote(7, 0xb), commit(7)}, 1, []Listed{a, voter}},
		{"a vote for no member", []step{promote(6, 0xb), commit(6)}, 1, []Listed{a}},
		{"a proposed removal", []step{admit(6, 0xb), commit(6), remove(7, 0xb)}, 1, []Listed{a, learner}},
		{"a committed removal", []step{admit(6, 0xb), remove(7, 0xb), commit(7)}, 1, []Listed{a}},
		{"a replaced entry", []step{admit(6, 0xb), write(6)}, 1, []Listed{a}},
		{"before an empty segment", []step{admit(6, 0xb), endSegment(7)}, 2, []Listed{a, learner}},
		{"two segments back", []step{admit(6, 0xb), endSegment(7), endSegment(8), write(9)}, 3, []Listed{a, learner}},
		{"replaced by a later segment", []step{admit(6, 0xb), endSegment(7), write(8), write(6)}, 2, []Listed{a}},
		{"replaced by a copy", []step{write(5), admit(6, 0xb), snapshot(5)}, 1, []Listed{a}},
		{"after a gap", []step{snapshot(9), remove(10, 0xa), commit(10)}, 1, []Listed{a}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			check := func(err error) {
				t.Helper()
				if err != nil {
					t.Fatal(err)
				}
			}
			dir := filepath.Join(t.TempDir(), "wal")
			w, err := wal.Create(zap.NewNop(), dir, pbutil.MustMarshalMessage(&pb.Metadata{NodeID: &a.ID}))
			check(err)
			for _, step := range tt.log {
				check(step(w))
			}
			check(w.Close())
			if names, _ := listSegments(dir); len(names) != tt.segments {
				t.Fatalf("the WAL has the segments %v, want %d", names, tt.segments)
			}
			log, err := readWAL(dir)
			check(err)
			got, err := currentMembers(dir, &dbInfo{applied: 5, members: []Listed{a}}, log)
			check(err)
			if !slices.Equal(got, tt.want) {
				t.Errorf("got %v, want %v", got, tt.want)
			}
		})
	}
}
