package memberdir

import (
	"bufio"
	"encoding/binary"
	"errors"
	"io"
	"os"
	"path/filepath"

	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/etcd/server/v3/storage/wal/walpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// walCorruption says how much of a WAL is unreadable. Higher values are worse.
type walCorruption int

const (
	walIntact      walCorruption = iota // or it ends in a torn write that [Dir.RepairLog] removes
	walTailCorrupt                      // see [Remains.TailOnly]
	walCorrupt
)

// scanWAL reads each segment of a WAL as far as it can be read, and keeps the entries after the index applied.
func scanWAL(dir string, applied uint64) (t Tail, corruption walCorruption, err error) {
	t = Tail{applied: applied, votes: map[uint64]uint64{}}
	exists, err := containsWAL(dir)
	if !exists {
		return t, walCorrupt, err
	}
	names, err := listSegments(dir)
	if err != nil {
		return t, corruption, err
	}
	var owner uint64
	for i, name := range names {
		t.Member = 0
		path := filepath.Join(dir, name)
		err := t.readSegment(path)
		if file, ok := errors.AsType[*os.PathError](err); ok && file.Op == "open" { // a lack of rights or descriptors is not corruption
			return t, corruption, err
		}
		switch {
		case t.Member == 0:
			corruption = walCorrupt
		case i < len(names)-1:
			if err != nil || t.Index+1 < firstIndex(names[i+1]) {
				corruption = walCorrupt
			}
		case t.Index < applied, err != nil && !errors.Is(err, io.ErrUnexpectedEOF):
			corruption = max(corruption, classifyLastSegment(path, t.Index))
		}
		owner = max(owner, t.Member)
	}
	t.Member = owner
	return t, corruption, nil
}

// classifyLastSegment locates the corruption of a segment whose last readable entry has that index. A sole voter
// records a commit index only after the entry is synced. So a higher one proves that the corruption is not in the last
// write.
func classifyLastSegment(path string, readable uint64) walCorruption {
	f, err := os.Open(path)
	if err != nil {
		return walCorrupt
	}
	defer f.Close()
	commit, err := scanCommitIndex(f)
	if err != nil || commit > readable {
		return walCorrupt
	}
	return walTailCorrupt
}

// scanCommitIndex returns the highest commit index in a segment, also beyond corrupt records. It tries each aligned
// offset. Checksums are chained and cannot be verified there, so the result may be too high.
func scanCommitIndex(segment io.Reader) (commit uint64, err error) {
	const (
		headerBytes   = 8 // a record's length; also the alignment of records
		lengthMask    = 1<<56 - 1
		maxStateBytes = 64
	)
	r := bufio.NewReaderSize(segment, 64<<10)
	for {
		frame, err := r.Peek(headerBytes + maxStateBytes)
		if err != nil && !errors.Is(err, io.EOF) {
			return 0, err
		}
		if len(frame) <= headerBytes {
			return commit, nil
		}
		length := binary.LittleEndian.Uint64(frame) & lengthMask
		body := frame[headerBytes:]
		if length > 0 && length <= uint64(len(body)) {
			commit = max(commit, decodeCommitIndex(body[:length]))
		}
		r.Discard(headerBytes) // cannot fail after Peek
	}
}

// decodeCommitIndex returns the commit index in a record of raft's state, or 0 for any other bytes.
func decodeCommitIndex(data []byte) uint64 {
	var record walpb.Record
	if proto.Unmarshal(data, &record) != nil || record.GetType() != wal.StateType {
		return 0
	}
	var state raftpb.HardState
	if proto.Unmarshal(record.Data, &state) != nil {
		return 0
	}
	return state.GetCommit()
}
