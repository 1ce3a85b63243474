package tenant

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strconv"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/quorate/quorate/internal/space"
)

// A Part is one application's part of the store, as the node and its administrator see it.
type Part struct {
	name  string
	kv    pb.KVClient
	lease pb.LeaseClient
}

// PartOf returns the part of the named application. The name must not contain a slash.
func PartOf(store grpc.ClientConnInterface, name string) Part {
	return Part{name, pb.NewKVClient(store), pb.NewLeaseClient(store)}
}

func (p Part) metaKey(rest string) []byte { return []byte(metaRoot + p.name + "/" + rest) }

func (p Part) leaseKey(lease int64) []byte { return fmt.Appendf(p.metaKey("lease/"), "%x", lease) }

// Names returns the applications that have keys, leases or a published port, sorted.
func Names(ctx context.Context, store grpc.ClientConnInterface) ([]string, error) {
	kv := pb.NewKVClient(store)
	var names []string
	for _, root := range []string{keysRoot, metaRoot} {
		for from := []byte(root); ; {
			resp, err := kv.Range(ctx, &pb.RangeRequest{Key: from, RangeEnd: prefixEnd([]byte(root)), KeysOnly: true, Limit: 1})
			if err != nil {
				return nil, err
			}
			if len(resp.Kvs) == 0 {
				break
			}
			key := resp.Kvs[0].Key
			name, rest, ok := bytes.Cut(key[len(root):], []byte("/"))
			if !ok || (root == metaRoot && string(rest) == "certs") { // this key outlives the application
				from = append(key, 0)
				continue
			}
			names = append(names, string(name))
			from = prefixEnd([]byte(root + string(name) + "/"))
		}
	}
	slices.Sort(names)
	return slices.Compact(names), nil
}

// Usage is what an application stores, without history.
type Usage struct {
	Keys, Leases int64
	Bytes        int64 // counted in the same way as for the quota

	largest int64 // the size of the largest key with its value
}

// Usage adds up the application's keys and leases, with serializable reads.
func (p Part) Usage(ctx context.Context) (u Usage, err error) {
	ks := newKeyspace(p.name, nil)
	err = forEachChunk(ctx, p.kv, &pb.RangeRequest{Key: ks.prefix, RangeEnd: ks.end, Serializable: true}, func(resp *pb.RangeStreamResponse) error {
		for _, kv := range resp.GetRangeResponse().GetKvs() {
			u.Keys++
			u.Bytes += keyCost(kv.Key, kv.Value)
			u.largest = max(u.largest, keyCost(kv.Key, kv.Value))
		}
		return nil
	})
	if err != nil {
		return u, err
	}
	u.Leases, err = p.countLeases(ctx)
	u.Bytes += u.Leases * leaseCost
	return u, err
}

func (p Part) countLeases(ctx context.Context) (int64, error) {
	marks := p.metaKey("lease/")
	resp, err := p.kv.Range(ctx, &pb.RangeRequest{Key: marks, RangeEnd: prefixEnd(marks), CountOnly: true, Serializable: true})
	return resp.GetCount(), err
}

func (p Part) leases(ctx context.Context) (*pb.LeaseLeasesResponse, error) {
	marks := p.metaKey("lease/")
	resp, err := p.kv.Range(ctx, &pb.RangeRequest{Key: marks, RangeEnd: prefixEnd(marks), KeysOnly: true})
	if err != nil {
		return nil, err
	}
	list := &pb.LeaseLeasesResponse{Header: resp.Header}
	for _, kv := range resp.Kvs {
		if id, err := strconv.ParseInt(string(kv.Key[len(marks):]), 16, 64); err == nil {
			list.Leases = append(list.Leases, &pb.LeaseStatus{ID: id})
		}
	}
	return list, nil
}

// revoke revokes a lease, unless it is gone already.
func (p Part) revoke(ctx context.Context, id int64) error {
	_, err := p.lease.LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: id})
	if status.Code(err) == codes.NotFound {
		return nil
	}
	return err
}

// Remove deletes the application's keys, and reports whether it did. While the application has leases,
// a client may hold a lock, so Remove does nothing. With force it revokes the leases too. The count of
// certificate revocations is kept; otherwise revoked certificates would become valid again.
func (p Part) Remove(ctx context.Context, force bool) (bool, error) {
	ks := newKeyspace(p.name, nil)
	marks := p.metaKey("lease/")
	remove := &pb.TxnRequest{
		Success: []*pb.RequestOp{{
			Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: ks.prefix, RangeEnd: ks.end}},
		}},
	}
	if force {
		all, err := p.leases(ctx)
		if err != nil {
			return false, err
		}
		for _, l := range all.Leases {
			if err := p.revoke(ctx, l.ID); err != nil {
				return false, err
			}
		}
	} else {
		remove.Compare = []*pb.Compare{{
			Key:         marks,
			RangeEnd:    prefixEnd(marks),
			Target:      pb.Compare_VERSION,
			Result:      pb.Compare_EQUAL,
			TargetUnion: &pb.Compare_Version{},
		}}
	}
	resp, err := p.kv.Txn(ctx, remove)
	if resp.GetSucceeded() { // without this key, the history goes an hour or two later
		_, _ = p.kv.Put(space.Reserve(ctx), &pb.PutRequest{Key: []byte(removedKey)})
	}
	return resp.GetSucceeded(), err
}
