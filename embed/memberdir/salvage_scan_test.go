package memberdir

import (
	"bytes"
	"encoding/binary"
	"slices"
	"testing"

	"go.etcd.io/etcd/pkg/v3/pbutil"
	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/etcd/server/v3/storage/wal/walpb"
	"go.etcd.io/raft/v3/raftpb"
)

// No garbage hides the record that follows it.
func FuzzScanCommitIndex(f *testing.F) {
	f.Add([]byte{}, uint64(1))
	f.Add(make([]byte, 9000), uint64(7))
	f.Add(bytes.Repeat([]byte{0xff}, 100), uint64(1<<63))
	f.Add([]byte{16, 0, 0, 0, 0, 0, 0, 0, 8}, uint64(300))
	f.Fuzz(func(t *testing.T, garbage []byte, commit uint64) {
		state := pbutil.MustMarshalMessage(&raftpb.HardState{Term: &commit, Vote: &commit, Commit: &commit})
		record := pbutil.MustMarshalMessage(&walpb.Record{Type: new(wal.StateType), Crc: new(uint32(commit)), Data: state})
		segment := slices.Concat(garbage[:len(garbage)/8*8], binary.LittleEndian.AppendUint64(nil, uint64(len(record))), record, garbage)
		if got, err := scanCommitIndex(bytes.NewReader(segment), commit); err != nil || got < commit {
			t.Errorf("got %d, %v; want at least %d", got, err, commit)
		}
	})
}

func TestSoleMember(t *testing.T) {
	change := func(kind raftpb.ConfChangeType) []*raftpb.Entry {
		data := pbutil.MustMarshalMessage(&raftpb.ConfChange{Type: kind.Enum()})
		return []*raftpb.Entry{{}, {Type: raftpb.EntryConfChange.Enum(), Data: data}}
	}
	self := Listed{Name: "a"}
	other := Listed{Name: "b", Learner: true}
	for name, tt := range map[string]struct {
		remains Remains
		want    bool
	}{
		"alone":                {Remains{Members: []Listed{self}}, true},
		"at a new address":     {Remains{Members: []Listed{self}, entries: change(raftpb.ConfChangeUpdateNode)}, true},
		"a learner in the WAL": {Remains{Members: []Listed{self}, entries: change(raftpb.ConfChangeAddLearnerNode)}, false},
		"a listed learner":     {Remains{Members: []Listed{self, other}}, false},
		"not listed itself":    {Remains{Members: []Listed{other}}, false},
	} {
		if got := tt.remains.SoleMember("a"); got != tt.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}
