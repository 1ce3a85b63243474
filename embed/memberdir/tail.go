package memberdir

import (
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/storage/wal/walpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// A Tail is the end of a stopped member's WAL.
type Tail struct {
	Member      uint64          // the ID of the WAL's owner
	Term, Index uint64          // of the last entry
	Entries     []*raftpb.Entry // all that the database has not applied, whether committed or not
	Followed    bool            // the member surely did not lead when it stopped

	applied uint64
	votes   map[uint64]uint64   // by term
	voted   uint64              // the last term in votes
	each    func(*raftpb.Entry) // if set, it gets the entries in place of Entries
}

// ReadTail reads the WAL in dir, whose database has applied the entries up to that index. It changes nothing.
// It fails unless the WAL continues that database without a gap.
func ReadTail(dir string, applied uint64) (Tail, error) {
	t, err := readTail(dir, applied, nil)
	if err != nil {
		return t, err
	}
	if t.Index != applied+uint64(len(t.Entries)) {
		return t, fmt.Errorf("the database has the entries up to %d, and the WAL ends at %d and has %d newer ones", applied, t.Index, len(t.Entries))
	}
	vote, known := t.votes[t.Term]
	didNotLeadLastEntry := known && vote != t.Member
	lastVoteForOther := t.votes[t.voted] != t.Member && t.votes[t.voted] != 0
	t.Followed = didNotLeadLastEntry || lastVoteForOther
	return t, nil
}

// EachEntry calls do for the entries after that index in the WAL in dir, and keeps none in memory. An entry that a
// later leader has replaced is among them.
func EachEntry(dir string, after uint64, do func(*raftpb.Entry)) error {
	_, err := readTail(dir, after, do)
	return err
}

func readTail(dir string, applied uint64, each func(*raftpb.Entry)) (Tail, error) {
	t := Tail{applied: applied, votes: map[uint64]uint64{}, each: each}
	names, err := listSegments(dir)
	if err != nil {
		return t, err
	}
	first := max(0, findSegment(names, applied+1)-1) // the segment itself may have no entry yet
	err = eachSegment(dir, names[first:], t.readSegment)
	return t, err
}

func (t *Tail) readSegment(path string) error {
	_, err := readRecords(path, t.addRecord)
	return err
}

func (t *Tail) addRecord(record proto.Message) error {
	switch r := record.(type) {
	case *pb.Metadata:
		t.Member = r.GetNodeID()
	case *raftpb.HardState:
		t.votes[r.GetTerm()], t.voted = r.GetVote(), r.GetTerm()
	case *walpb.Snapshot:
		if r.GetIndex() > t.Index { // a raft snapshot has replaced the WAL
			t.Term = r.GetTerm()
			t.Index = r.GetIndex()
			t.Entries = nil
		}
	case *raftpb.Entry:
		t.Term, t.Index = r.GetTerm(), r.GetIndex()
		for n := len(t.Entries); n > 0 && t.Entries[n-1].GetIndex() >= t.Index; n-- { // an entry replaces all from its index on
			t.Entries = t.Entries[:n-1]
		}
		if t.Index > t.applied && t.each != nil {
			t.each(r)
		} else if t.Index > t.applied {
			t.Entries = append(t.Entries, r)
		}
	}
	return nil
}
