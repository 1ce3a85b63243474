package embed

import (
	"testing"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

// Entries that arrive while a member installs a raft snapshot count as backlog too.
func TestBacklogDuringRaftSnapshot(t *testing.T) {
	const applied, snapIndex, size = 5, 100, 1000
	log := raft.NewMemoryStorage()
	if err := log.ApplySnapshot(&raftpb.Snapshot{Metadata: &raftpb.SnapshotMetadata{Index: new(uint64(snapIndex)), Term: new(uint64(1))}}); err != nil {
		t.Fatal(err)
	}
	for i := uint64(snapIndex + 1); i <= snapIndex+10; i++ {
		if err := log.Append([]*raftpb.Entry{{Index: &i, Term: new(uint64(1)), Data: make([]byte, size)}}); err != nil {
			t.Fatal(err)
		}
	}
	for n := range 11 {
		if got := committedBytes(log, applied, uint64(snapIndex+n), maxBacklogBytes); got/size != n {
			t.Errorf("%d committed entries count as %d bytes", n, got)
		}
	}
}
