package memberdir

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/pkg/v3/pbutil"
	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/raft/v3/raftpb"
)

// soleVotersWAL writes three entries as a sole voter does: each is synced before its commit index is recorded. It
// returns the segment, and the offsets at which the batches end.
func soleVotersWAL(t *testing.T, dir string) (segment []byte, ends []int64) {
	defer func(was int64) { wal.SegmentSizeBytes = was }(wal.SegmentSizeBytes)
	wal.SegmentSizeBytes = 32 << 10
	self, term := uint64(1), uint64(2)
	w, err := wal.Create(strictLogger(), dir, pbutil.MustMarshalMessage(&pb.Metadata{NodeID: &self, ClusterID: &self}))
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	for index := uint64(1); index <= 3; index++ {
		entry := &raftpb.Entry{Term: &term, Index: &index, Data: bytes.Repeat([]byte("v"), 1500)}
		err := errors.Join(w.Save(&raftpb.HardState{Term: &term, Vote: &self, Commit: new(index - 1)}, nil), w.Save(&raftpb.HardState{}, []*raftpb.Entry{entry}))
		log, readErr := readWAL(dir)
		if err := errors.Join(err, readErr); err != nil {
			t.Fatal(err)
		}
		ends = append(ends, log.readableBytes)
		segment, _ = os.ReadFile(log.path)
	}
	return segment, ends
}

func TestWALHole(t *testing.T) {
	const sector = 512
	dir := filepath.Join(t.TempDir(), "wal")
	intact, ends := soleVotersWAL(t, dir)
	alone := &dbInfo{members: []Listed{{ID: 1}, {ID: 2, Learner: true}}}
	check := func(db *dbInfo, zero func(segment []byte)) error {
		segment := bytes.Clone(intact)
		zero(segment)
		if err := os.WriteFile(filepath.Join(dir, "0000000000000000-0000000000000000.wal"), segment, 0o600); err != nil {
			t.Fatal(err)
		}
		log, err := readWAL(dir)
		if err != nil {
			t.Fatal(err)
		}
		return log.checkEnd(dir, db)
	}

	for name, zero := range map[string]func([]byte){
		"within a record":     func(s []byte) { clear(s[sector : 2*sector]) },
		"from a record's end": func(s []byte) { clear(s[ends[0] : ends[0]+sector]) },
	} {
		if err := check(alone, zero); !errors.Is(err, errHole) {
			t.Errorf("%s: got %v", name, err)
		}
		if err := check(&dbInfo{members: []Listed{{ID: 1}, {ID: 2}}}, zero); err != nil {
			t.Errorf("%s, beside another voter: %v", name, err)
		}
	}

	// A power cut leaves any of the last batch's sectors unwritten.
	first, last := ends[1]/sector, ends[2]/sector
	for missing := range 1 << (last - first + 1) {
		err := check(alone, func(s []byte) {
			for i := first; i <= last; i++ {
				if missing>>(i-first)&1 == 1 {
					clear(s[max(i*sector, ends[1]) : (i+1)*sector])
				}
			}
		})
		if err != nil {
			t.Errorf("without the sectors %b: %v", missing, err)
		}
	}
}
