package memberdir

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"

	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/etcd/server/v3/storage/wal/walpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// etcd takes zeros in the last segment for a torn write, or for the end of the WAL, and drops all that follows. That is
// right for a power cut, whose unsynced sectors arrive in any order. But a failing disk also returns zeros.
//
// A sole voter records a commit index only after it has synced that entry. So a commit index above the last readable
// entry proves that acknowledged writes are lost. Other members write entries and their commit index in one batch.

var errHole = errors.New("a part of it is zeroed")

// findHole returns errHole if a record behind the readable part of the last segment commits a later entry. That is
// proof of corruption only for a sole voter.
func (w *walInfo) findHole() error {
	commit, err := scanSegment(w.path, w.readableBytes, uint64(w.member))
	if err == nil && commit > w.lastIndex {
		err = fmt.Errorf("%w, so the committed entries %d to %d are lost", errHole, w.lastIndex+1, commit)
	}
	return err
}

// checkEnd returns why the WAL in dir must not be continued after its last readable record, or nil.
func (w *walInfo) checkEnd(dir string, db *dbInfo) error {
	if w.decodeErr != nil {
		return w.decodeErr
	}
	members, _ := currentMembers(dir, db, w) // after an error, those of the database; etcd then reports the corruption
	voters := slices.DeleteFunc(slices.Clone(members), func(m Listed) bool { return m.Learner })
	if len(voters) != 1 || voters[0].ID != uint64(w.member) {
		return nil
	}
	return w.findHole()
}

// scanSegment is scanCommitIndex for a file, from an aligned offset on.
func scanSegment(path string, from int64, member uint64) (commit uint64, err error) {
	f, err := os.Open(path)
	if err != nil {
		return 0, err
	}
	defer f.Close()
	if _, err := f.Seek(from, io.SeekStart); err != nil {
		return 0, err
	}
	return scanCommitIndex(f, member)
}

// scanCommitIndex returns the highest commit index that member has recorded with a vote for itself, also beyond corrupt
// records. It tries each aligned offset. Checksums are chained and cannot be verified there, so the vote also keeps a
// user's value from passing as a record.
func scanCommitIndex(segment io.Reader, member uint64) (commit uint64, err error) {
	const (
		headerBytes   = 8 // a record's length; also the alignment of records
		lengthMask    = 1<<56 - 1
		maxStateBytes = 64
	)
	zeros := make([]byte, 4<<10)
	r := bufio.NewReaderSize(segment, 256<<10)
	for {
		frame, err := r.Peek(len(zeros))
		if err != nil && !errors.Is(err, io.EOF) {
			return 0, err
		}
		if len(frame) <= headerBytes {
			return commit, nil
		}
		if bytes.Equal(frame, zeros) { // most of a segment is only preallocated
			r.Discard(len(zeros)) // cannot fail after Peek
			continue
		}
		length := binary.LittleEndian.Uint64(frame) & lengthMask
		body := frame[headerBytes:]
		if length > 0 && length <= uint64(min(len(body), maxStateBytes)) {
			commit = max(commit, decodeCommitIndex(body[:length], member))
		}
		r.Discard(headerBytes)
	}
}

// decodeCommitIndex returns the commit index in a record of raft's state with that vote, or 0 for any other bytes.
func decodeCommitIndex(data []byte, vote uint64) uint64 {
	var record walpb.Record
	if proto.Unmarshal(data, &record) != nil || record.GetType() != wal.StateType {
		return 0
	}
	var state raftpb.HardState
	if proto.Unmarshal(record.Data, &state) != nil || state.GetVote() != vote {
		return 0
	}
	return state.GetCommit()
}
