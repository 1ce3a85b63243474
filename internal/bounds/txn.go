package bounds

import (
	"bytes"
	"context"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
)

// MaxRepeatedBytes is how many bytes a transaction may read by reads that cover the same keys.
const MaxRepeatedBytes = 64 << 20

const (
	freeRanges  = 2                                  // overlapping ranges that are not measured, as in etcd's own lock
	freeKeys    = MaxRepeatedBytes / MaxRequestBytes // likewise reads of the same single keys
	keyOverhead = 150                                // bytes that a key takes in an answer, beside its own
)

var errRepeated = status.Errorf(codes.InvalidArgument,
	"the transaction reads the same keys many times, and its response would have more than %d MiB, which is the limit: read each key once",
	MaxRepeatedBytes>>20)

// CheckTxn refuses a transaction whose reads repeat too much data. Reads that do not overlap cost the stored
// data once, as one range does, and are not measured. kv reads the store, with the keys as r names them.
func CheckTxn(ctx context.Context, kv pb.KVClient, r *pb.TxnRequest) error {
	for _, ops := range [][]*pb.RequestOp{r.Success, r.Failure} {
		var b branch
		b.add(r.Compare, ops)
		left := int64(MaxRepeatedBytes)
		for _, read := range b.repeated() {
			size := b.written(read.RangeRequest)
			left -= read.times * (size + measure(ctx, kv, read.RangeRequest, left/read.times-size))
			if left < 0 {
				return errRepeated
			}
		}
	}
	return nil
}

// Reads returns what a transaction reads, in all branches, with the previous values which it asks for; and the ranges
// which it compares.
func Reads(r *pb.TxnRequest) (reads, compared []*pb.RangeRequest) {
	var b branch
	b.add(r.Compare, r.Success, r.Failure)
	return slices.Concat(b.ranges, b.keys, b.prevKVs), b.compared
}

// A branch is what a transaction may read and put.
type branch struct {
	ranges, keys []*pb.RangeRequest
	compared     []*pb.RangeRequest
	prevKVs      []*pb.RangeRequest // a transaction changes each key once, so these repeat nothing
	puts         []*pb.PutRequest
}

func (b *branch) add(ifs []*pb.Compare, branches ...[]*pb.RequestOp) {
	for _, c := range ifs {
		if len(c.RangeEnd) > 0 { // etcd loads all its values
			b.compared = append(b.compared, &pb.RangeRequest{Key: c.Key, RangeEnd: c.RangeEnd})
		}
	}
	for _, ops := range branches {
		for _, op := range ops {
			switch op := op.Request.(type) {
			case *pb.RequestOp_RequestRange:
				if r := op.RequestRange; len(r.RangeEnd) == 0 {
					b.keys = append(b.keys, r)
				} else if !r.CountOnly {
					b.ranges = append(b.ranges, r)
				}
			case *pb.RequestOp_RequestPut:
				b.puts = append(b.puts, op.RequestPut)
				if op.RequestPut.PrevKv {
					b.prevKVs = append(b.prevKVs, &pb.RangeRequest{Key: op.RequestPut.Key})
				}
			case *pb.RequestOp_RequestDeleteRange:
				if r := op.RequestDeleteRange; r.PrevKv {
					b.prevKVs = append(b.prevKVs, &pb.RangeRequest{Key: r.Key, RangeEnd: r.RangeEnd})
				}
			case *pb.RequestOp_RequestTxn:
				b.add(op.RequestTxn.Compare, op.RequestTxn.Success, op.RequestTxn.Failure)
			}
		}
	}
}

// A repeat is a read, and how often the transaction makes it.
type repeat struct {
	*pb.RangeRequest
	times int64
}

// repeated returns the reads that must be measured.
func (b *branch) repeated() (found []repeat) {
	if keys := slices.Concat(findOverlaps(b.keys)...); len(keys) > freeKeys {
		found = appendRepeats(found, keys)
	}
	// Groups share no key, so a few reads of each load no more than as many of all keys.
	for _, group := range findOverlaps(append(b.ranges, b.compared...)) {
		if len(group) > freeRanges {
			found = appendRepeats(found, group)
		}
	}
	return found
}

// findOverlaps sorts reads, and returns the groups in which each read shares a key with another one.
func findOverlaps(reads []*pb.RangeRequest) (groups [][]*pb.RangeRequest) {
	slices.SortFunc(reads, func(a, b *pb.RangeRequest) int { return bytes.Compare(a.Key, b.Key) })
	for len(reads) > 0 {
		n, furthest := 1, reads[0]
		for ; n < len(reads) && covers(furthest, reads[n].Key); n++ {
			if endsLater(reads[n], furthest) {
				furthest = reads[n]
			}
		}
		if n > 1 {
			groups = append(groups, reads[:n])
		}
		reads = reads[n:]
	}
	return groups
}

// appendRepeats adds reads to found, and counts equal neighbours as one repeat.
func appendRepeats(found []repeat, reads []*pb.RangeRequest) []repeat {
	for _, r := range reads {
		if last := len(found) - 1; last >= 0 && proto.Equal(found[last].RangeRequest, r) {
			found[last].times++
		} else {
			found = append(found, repeat{r, 1})
		}
	}
	return found
}

func endsLater(r, other *pb.RangeRequest) bool {
	return isOpen(r) || (!isOpen(other) && bytes.Compare(r.RangeEnd, other.RangeEnd) > 0)
}

func isOpen(r *pb.RangeRequest) bool { return string(r.RangeEnd) == "\x00" }

func covers(r *pb.RangeRequest, key []byte) bool {
	if len(r.RangeEnd) == 0 {
		return bytes.Equal(r.Key, key)
	}
	return bytes.Compare(r.Key, key) <= 0 && (isOpen(r) || bytes.Compare(key, r.RangeEnd) < 0)
}

// written returns the bytes that the transaction itself puts into a range.
func (b *branch) written(r *pb.RangeRequest) (size int64) {
	for _, p := range b.puts {
		if covers(r, p.Key) {
			size += int64(len(p.Key) + len(p.Value) + keyOverhead)
		}
	}
	return size
}

// Limit returns how many keys etcd loads for a read at most, or 0 for all. It sorts and filters afterwards.
func Limit(r *pb.RangeRequest) int64 {
	sorts := r.SortOrder == pb.RangeRequest_DESCEND || r.SortTarget != pb.RangeRequest_KEY
	if sorts || r.MinModRevision|r.MaxModRevision|r.MinCreateRevision|r.MaxCreateRevision != 0 {
		return 0
	}
	return max(r.Limit, 0)
}

// measure returns the bytes that a read loads. It stops above limit, and holds one chunk at a time. It ignores errors,
// which the transaction itself will report.
func measure(ctx context.Context, kv pb.KVClient, r *pb.RangeRequest, limit int64) (size int64) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	in, err := kv.RangeStream(ctx, &pb.RangeRequest{
		Key:          r.Key,
		RangeEnd:     r.RangeEnd,
		Revision:     r.Revision,
		Limit:        Limit(r),
		Serializable: true,
		KeysOnly:     r.KeysOnly && r.SortTarget != pb.RangeRequest_VALUE,
	})
	for err == nil && size <= limit {
		var a *pb.RangeStreamResponse
		a, err = in.Recv()
		for _, kv := range a.GetRangeResponse().GetKvs() {
			size += int64(len(kv.Key) + len(kv.Value) + keyOverhead)
		}
	}
	return size
}
