package inprocess

import (
	"bytes"
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/quorate/quorate/internal/space"
	"github.com/quorate/quorate/internal/tableform"
)

// A Request describes a client's call for admission control, the disk guard and the quota, in process and on the
// sockets. All branches of a transaction count.
type Request struct {
	Message    any  // the protobuf request
	Writes     bool // it goes to the raft leader as a write
	TakesSpace bool // it may store a key or a lease
	// Reserve means that it may use the reserve of the database and of the disk. The cluster's own keys
	// may, so that a machine can be replaced while the database is full.
	Reserve bool

	class    classID
	permits  int    // needed for admission; 0 for a read
	firstKey []byte // nil if it names no key
}

// Describe classifies a request of etcd's API. ctx is the caller's own, or that of a gRPC server.
func Describe(ctx context.Context, req any) Request {
	var w writeCounts
	switch m := req.(type) {
	case *pb.LeaseGrantRequest:
		return Request{Message: req, Writes: true, TakesSpace: true, Reserve: space.MayUseReserve(ctx), class: classGrants, permits: 1}
	case *pb.LeaseRevokeRequest:
		return Request{Message: req, Writes: true, class: classReleases, permits: 1}
	case *pb.PutRequest:
		w.addPut(m)
	case *pb.DeleteRangeRequest:
		w.addDelete(m)
	case *pb.TxnRequest:
		w.addTxn(m)
	}
	r := Request{Message: req, Writes: w.hasWrites(), TakesSpace: w.puts > 0, firstKey: w.firstKey}
	if w.puts+w.deletes == 0 {
		return r
	}
	var size int
	if put, ok := req.(*pb.PutRequest); ok { // fast path for the typical write of a flood
		size = len(put.GetKey()) + len(put.GetValue())
	} else {
		size = proto.Size(req.(proto.Message))
	}
	mayUseReserve := space.MayUseReserve(ctx)
	r.class, r.permits = classify(w, size, mayUseReserve)
	r.Reserve = mayUseReserve || r.class == classCluster
	if put, ok := req.(*pb.PutRequest); ok && len(put.GetKey()) == 0 {
		r.permits = 0 // recipes probe the disk with it. etcd refuses it before the log, so it is no load.
	}
	return r
}

// OnlyReads reports whether a transaction has no write in any branch, including nested transactions.
func OnlyReads(t *pb.TxnRequest) bool {
	var w writeCounts
	w.addTxn(t)
	return !w.hasWrites()
}

// internalPrefix is the prefix of the cluster's own keys and those of the recipes.
const internalPrefix = "/quorate/v1/"

// writeCounts counts the writes in all branches of a request.
type writeCounts struct {
	puts, deletes int
	leased        int    // puts on a lease
	withdrawals   int    // puts of an empty value on a lease, by which a claim is withdrawn
	ranges        int    // deletes of a range
	internal      int    // writes of the cluster's own keys
	unknown       int    // operations that this build does not know; they may write
	isCommit      bool   // it puts the marker of a transaction of the recipes
	firstKey      []byte // the key of the first operation, or else of a comparison
}

func (w *writeCounts) hasWrites() bool { return w.puts+w.deletes+w.unknown > 0 }

func (w *writeCounts) addPut(r *pb.PutRequest) {
	w.puts++
	w.recordWrittenKey(r.GetKey())
	w.isCommit = w.isCommit || tableform.IsMarker(r.GetKey())
	if r.GetLease() != 0 || r.GetIgnoreLease() {
		w.leased++
		if len(r.GetValue()) == 0 {
			w.withdrawals++
		}
	}
}

func (w *writeCounts) addDelete(r *pb.DeleteRangeRequest) {
	w.deletes++
	w.recordWrittenKey(r.GetKey())
	if len(r.GetRangeEnd()) > 0 {
		w.ranges++
	}
}

func (w *writeCounts) recordKey(key []byte) {
	if w.firstKey == nil {
		w.firstKey = key
	}
}

func (w *writeCounts) recordWrittenKey(key []byte) {
	w.recordKey(key)
	rest, ok := bytes.CutPrefix(key, []byte(internalPrefix))
	if !ok {
		return
	}
	switch dir, _, _ := bytes.Cut(rest, []byte("/")); string(dir) {
	case "members", "sys", "app", "has":
		w.internal++
	}
}

func (w *writeCounts) addTxn(t *pb.TxnRequest) {
	for _, ops := range [][]*pb.RequestOp{t.GetSuccess(), t.GetFailure()} {
		for _, op := range ops {
			switch r := op.GetRequest().(type) {
			case *pb.RequestOp_RequestRange:
				w.recordKey(r.RequestRange.GetKey())
			case *pb.RequestOp_RequestPut:
				w.addPut(r.RequestPut)
			case *pb.RequestOp_RequestDeleteRange:
				w.addDelete(r.RequestDeleteRange)
			case *pb.RequestOp_RequestTxn:
				w.addTxn(r.RequestTxn)
			default:
				w.unknown++
			}
		}
	}
	if compares := t.GetCompare(); len(compares) > 0 {
		w.recordKey(compares[0].GetKey())
	}
}
