package memberdir

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/fileutil"
	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/etcd/server/v3/storage/wal/walpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// A recordError says that a record is truncated or fails its checksum. For a torn write it wraps io.ErrUnexpectedEOF.
type recordError struct{ error }

func (e recordError) Unwrap() error { return e.error }

// readRecords passes each record of a segment to visit, as a *pb.Metadata, *raftpb.Entry, *raftpb.HardState or
// *walpb.Snapshot. It stops at the first error, and returns the offset at which the last readable record ends.
func readRecords(path string, visit func(record proto.Message) error) (readableBytes int64, err error) {
	f, err := os.Open(path)
	if err != nil {
		return 0, err
	}
	defer f.Close()
	dec := wal.NewDecoder(fileutil.NewFileReader(f))
	for {
		var raw walpb.Record
		if err := dec.Decode(&raw); errors.Is(err, io.EOF) {
			return dec.LastOffset(), nil
		} else if err != nil {
			return dec.LastOffset(), recordError{err}
		}
		var record proto.Message
		switch raw.GetType() {
		case wal.MetadataType:
			record = &pb.Metadata{}
		case wal.EntryType:
			record = &raftpb.Entry{}
		case wal.StateType:
			record = &raftpb.HardState{}
		case wal.SnapshotType:
			record = &walpb.Snapshot{}
		case wal.CrcType: // a segment's checksum continues that of the previous segment
			dec.UpdateCRC(raw.GetCrc())
			continue
		default:
			continue
		}
		if err := proto.Unmarshal(raw.Data, record); err != nil {
			return dec.LastOffset(), fmt.Errorf("decode %s: %w", proto.MessageName(record), err)
		}
		if err := visit(record); err != nil {
			return dec.LastOffset(), err
		}
	}
}

// eachSegment calls read with the path of each named segment. The last one may end in a torn write, since that was
// never acknowledged.
func eachSegment(dir string, names []string, read func(path string) error) error {
	for i, name := range names {
		err := read(filepath.Join(dir, name))
		torn := errors.Is(err, io.ErrUnexpectedEOF) && i == len(names)-1
		if err != nil && !torn {
			return fmt.Errorf("read WAL segment %s: %w", name, err)
		}
	}
	return nil
}

// findSegment returns the position of the last segment that begins at or before that index, or 0 if there is none.
func findSegment(names []string, index uint64) (at int) {
	for i, name := range names {
		if firstIndex(name) <= index {
			at = i
		}
	}
	return at
}

// listSegments returns the WAL's file names, oldest first.
func listSegments(dir string) ([]string, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, fmt.Errorf("read WAL: %w", err)
	}
	var names []string
	for _, e := range entries {
		if strings.HasSuffix(e.Name(), ".wal") {
			names = append(names, e.Name())
		}
	}
	if names == nil {
		return nil, errors.New("read WAL: no segment")
	}
	return names, nil
}

// firstIndex is the index of the first entry that a segment was made for.
func firstIndex(name string) (index uint64) {
	var seq uint64
	if _, err := fmt.Sscanf(name, "%016x-%016x.wal", &seq, &index); err != nil {
		return 0
	}
	return index
}

// indexBefore is the index at which the WAL ends if that segment is empty.
func indexBefore(name string) uint64 { return max(firstIndex(name), 1) - 1 }
