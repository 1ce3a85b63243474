package inprocess

import (
	"bytes"
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/quorate/quorate/internal/space"
)

// A laneID names one kind of writes. Each kind has places of its own at the door, so a flood of one
// kind does not keep out the others.
type laneID int

const (
	laneData     laneID = iota // all other writes
	laneDraining               // writes that free space; see space.Reserve
	laneClaims                 // writes of keys on a lease
	laneGrants                 // new leases
	laneReleases               // small deletes of single keys, and revocations
	laneCluster                // small writes of the cluster's own keys
	laneCount
)

func (l laneID) String() string {
	return [laneCount]string{"data", "draining", "claims", "grants", "releases", "cluster"}[l]
}

// patient reports whether the lane's writes are never refused, and wait for as long as their caller
// does. etcd's own lock does not repeat a refused delete, so its key would stay without a holder.
// An application's lease would stay without the key that says whose it is.
func (l laneID) patient() bool { return l >= laneReleases }

const (
	placeBytes = 8 << 10 // a write takes one place, and one more for so many bytes
	placeOps   = 16      // and one more for so many operations
)

// ownPrefix begins the cluster's own keys, and those of the recipes.
const ownPrefix = "/quorate/v1/"

// classify returns the lane of a request, and how many places it takes. A read takes none.
func classify(ctx context.Context, req any) (l laneID, places int) {
	var w contents
	switch r := req.(type) {
	case *pb.LeaseGrantRequest:
		return laneGrants, 1
	case *pb.LeaseRevokeRequest:
		return laneReleases, 1
	case *pb.PutRequest:
		w.put(r)
	case *pb.DeleteRangeRequest:
		w.delete(r)
	case *pb.TxnRequest:
		w.txn(r)
	}
	writes := w.puts + w.deletes
	if writes == 0 {
		return laneData, 0
	}
	var size int
	if r, ok := req.(*pb.PutRequest); ok { // the usual write of a flood
		size = len(r.GetKey()) + len(r.GetValue())
	} else {
		size = proto.Size(req.(proto.Message))
	}
	places = 1 + size/placeBytes + writes/placeOps
	switch small := size < placeBytes && w.ranges == 0; {
	case small && w.deletes > 0 && w.voids == w.puts:
		return laneReleases, places
	case small && w.own == writes:
		return laneCluster, places
	case w.leased > 0 && w.leased == w.puts:
		return laneClaims, places
	case space.MayUseReserve(ctx):
		return laneDraining, places
	}
	return laneData, places
}

// contents counts the writes in all branches of a request.
type contents struct {
	puts, deletes int
	leased        int // puts on a lease
	voids         int // puts of an empty value on a lease, by which a claim is withdrawn
	ranges        int // deletes of a range
	own           int // writes of the cluster's own keys
}

func (w *contents) put(r *pb.PutRequest) {
	w.puts++
	w.key(r.GetKey())
	if r.GetLease() != 0 || r.GetIgnoreLease() {
		w.leased++
		if len(r.GetValue()) == 0 {
			w.voids++
		}
	}
}

func (w *contents) delete(r *pb.DeleteRangeRequest) {
	w.deletes++
	w.key(r.GetKey())
	if len(r.GetRangeEnd()) > 0 {
		w.ranges++
	}
}

func (w *contents) key(key []byte) {
	rest, ok := bytes.CutPrefix(key, []byte(ownPrefix))
	if !ok {
		return
	}
	switch dir, _, _ := bytes.Cut(rest, []byte("/")); string(dir) {
	case "members", "sys", "app", "has":
		w.own++
	}
}

func (w *contents) txn(t *pb.TxnRequest) {
	for _, ops := range [][]*pb.RequestOp{t.GetSuccess(), t.GetFailure()} {
		for _, op := range ops {
			switch r := op.GetRequest().(type) {
			case *pb.RequestOp_RequestPut:
				w.put(r.RequestPut)
			case *pb.RequestOp_RequestDeleteRange:
				w.delete(r.RequestDeleteRange)
			case *pb.RequestOp_RequestTxn:
				w.txn(r.RequestTxn)
			}
		}
	}
}
