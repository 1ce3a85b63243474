package maintenance

import (
	"testing"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

// Recent entries stay in memory up to the limit, as do all that raft may still need.
func TestTrimIndex(t *testing.T) {
	const entries, size = 50, 1000
	for snapshot := uint64(0); snapshot <= entries; snapshot++ {
		for kept := 0; kept <= entries+1; kept++ {
			log := raft.NewMemoryStorage()
			for i := uint64(1); i <= entries; i++ {
				if err := log.Append([]*raftpb.Entry{{Index: &i, Term: new(uint64(1)), Data: make([]byte, size)}}); err != nil {
					t.Fatal(err)
				}
			}
			if snapshot > 0 {
				if _, err := log.CreateSnapshot(snapshot, nil, nil); err != nil {
					t.Fatal(err)
				}
			}
			to := trimIndex(log, kept*size)
			if want := uint64(max(0, int(snapshot)-kept)); to != want {
				t.Fatalf("snapshot at %d, %d entries fit: drops those up to %d, want %d", snapshot, kept, to, want)
			}
			if to == 0 {
				continue
			}
			if err := log.Compact(to); err != nil {
				t.Fatal(err)
			}
			if again := trimIndex(log, kept*size); again != 0 {
				t.Fatalf("snapshot at %d, %d entries fit: drops more up to %d", snapshot, kept, again)
			}
		}
	}
}
