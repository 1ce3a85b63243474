package memberdir

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/fileutil"
	"go.etcd.io/etcd/server/v3/storage/wal"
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
	first := 0
	for i, name := range names {
		if firstIndex(name) <= applied+1 {
			first = max(0, i-1) // the segment itself may have no entry yet
		}
	}
	for i, name := range names[first:] {
		err := t.readSegment(filepath.Join(dir, name))
		torn := errors.Is(err, io.ErrUnexpectedEOF) && first+i == len(names)-1 // a torn write was never acknowledged
		if err != nil && !torn {
			return t, fmt.Errorf("read %s: %w", name, err)
		}
	}
	return t, nil
}

func (t *Tail) readSegment(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	for dec := wal.NewDecoder(fileutil.NewFileReader(f)); ; {
		var rec walpb.Record
		if err := dec.Decode(&rec); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		if rec.GetType() == wal.CrcType {
			dec.UpdateCRC(rec.GetCrc())
		} else if err := t.addRecord(&rec); err != nil {
			return err
		}
	}
}

func (t *Tail) addRecord(rec *walpb.Record) (err error) {
	switch rec.GetType() {
	case wal.MetadataType:
		var md pb.Metadata
		err = proto.Unmarshal(rec.Data, &md)
		t.Member = md.GetNodeID()
	case wal.StateType:
		var s raftpb.HardState
		err = proto.Unmarshal(rec.Data, &s)
		t.votes[s.GetTerm()], t.voted = s.GetVote(), s.GetTerm()
	case wal.SnapshotType:
		var s walpb.Snapshot
		err = proto.Unmarshal(rec.Data, &s)
		if s.GetIndex() > t.Index { // a raft snapshot has replaced the WAL
			t.Term = s.GetTerm()
			t.Index = s.GetIndex()
			t.Entries = nil
		}
	case wal.EntryType:
		e := &raftpb.Entry{}
		err = proto.Unmarshal(rec.Data, e)
		t.Term, t.Index = e.GetTerm(), e.GetIndex()
		for n := len(t.Entries); n > 0 && t.Entries[n-1].GetIndex() >= t.Index; n-- { // an entry replaces all from its index on
			t.Entries = t.Entries[:n-1]
		}
		if t.Index > t.applied && t.each != nil {
			t.each(e)
		} else if t.Index > t.applied {
			t.Entries = append(t.Entries, e)
		}
	}
	return err
}
