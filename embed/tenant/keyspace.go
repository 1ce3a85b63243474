package tenant

import (
	"bytes"
	"log/slog"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quorate/quorate/internal/leasemark"
)

const (
	keysRoot = "/quorate/app/"    // prefix of the keys that applications store
	metaRoot = "/quorate/v1/app/" // prefix of the keys that nodes store about applications

	removedKey = metaRoot + "removed" // put when an application is removed; the members then compact its history
)

// A keyspace translates between the keys that an application names and the keys of the store.
type keyspace struct {
	prefix []byte
	end    []byte // the first key after all keys that begin with prefix
	log    *slog.Logger
}

// KeyPrefix returns the prefix below which the store has an application's keys.
func KeyPrefix(name string) string { return keysRoot + name + "/" }

func newKeyspace(name string, log *slog.Logger) keyspace {
	prefix := []byte(KeyPrefix(name))
	return keyspace{prefix: prefix, end: prefixEnd(prefix), log: log}
}

// prefixEnd returns the first key after all keys that begin with prefix. The last byte of prefix must not be 0xff.
func prefixEnd(prefix []byte) []byte {
	end := bytes.Clone(prefix)
	end[len(end)-1]++
	return end
}

// prefixKey translates one key in place. It refuses an empty key as etcd does, because with the prefix etcd
// would accept it.
func (ks keyspace) prefixKey(key *[]byte) error {
	if len(*key) == 0 {
		return rpctypes.ErrGRPCEmptyKey
	}
	*key = ks.withPrefix(*key)
	return nil
}

// prefixPut translates a put in place. A mark of package leasemark stays where the raft leader looks for it. It affects
// only the lease that it is attached to, and preparePut accepts only the application's own.
func (ks keyspace) prefixPut(r *pb.PutRequest) error {
	if _, ok := leasemark.Parse(r.Key, r.Value, r.Lease); ok {
		r.PrevKv = false
		return nil
	}
	return ks.prefixKey(&r.Key)
}

// prefixRange translates a range in place.
func (ks keyspace) prefixRange(key, end *[]byte) error {
	switch {
	case len(*end) == 0: // one key
	case string(*end) == "\x00": // key and all later keys
		*end = ks.end
	default:
		*end = ks.withPrefix(*end)
	}
	return ks.prefixKey(key)
}

func (ks keyspace) withPrefix(key []byte) []byte {
	return append(append(make([]byte, 0, len(ks.prefix)+len(key)), ks.prefix...), key...)
}

// prefixTxn translates a transaction in place, and appends its puts to puts. Each of its parts may have maxOps
// operations. As in etcd, a nested transaction gets the remainder.
func (ks keyspace) prefixTxn(r *pb.TxnRequest, maxOps int, puts *[]*pb.PutRequest) error {
	left := maxOps - max(len(r.Compare), len(r.Success), len(r.Failure))
	if left < 0 {
		return rpctypes.ErrGRPCTooManyOps
	}
	for _, c := range r.Compare {
		if err := ks.prefixRange(&c.Key, &c.RangeEnd); err != nil {
			return err
		}
	}
	for _, branch := range [][]*pb.RequestOp{r.Success, r.Failure} {
		for _, op := range branch {
			if err := ks.prefixOp(op, left, puts); err != nil {
				return err
			}
		}
	}
	return nil
}

func (ks keyspace) prefixOp(op *pb.RequestOp, maxOps int, puts *[]*pb.PutRequest) error {
	switch op := op.Request.(type) {
	case *pb.RequestOp_RequestRange:
		return ks.prefixRange(&op.RequestRange.Key, &op.RequestRange.RangeEnd)
	case *pb.RequestOp_RequestPut:
		*puts = append(*puts, op.RequestPut)
		return ks.prefixPut(op.RequestPut)
	case *pb.RequestOp_RequestDeleteRange:
		return ks.prefixRange(&op.RequestDeleteRange.Key, &op.RequestDeleteRange.RangeEnd)
	case *pb.RequestOp_RequestTxn:
		return ks.prefixTxn(op.RequestTxn, maxOps, puts)
	}
	return rpctypes.ErrGRPCKeyNotFound // etcd's own error for an unknown operation
}

// prefixWatch translates the range of a watch in place. In a watch, an empty key means the smallest key.
func (ks keyspace) prefixWatch(r *pb.WatchCreateRequest) error {
	if len(r.Key) == 0 {
		r.Key = []byte{0}
	}
	return ks.prefixRange(&r.Key, &r.RangeEnd)
}

// strip cuts the prefix off the keys of a response. A key without the prefix is a bug in this package;
// strip then clears that key and its value.
func (ks keyspace) strip(kvs ...*mvccpb.KeyValue) {
	for _, kv := range kvs {
		if kv == nil {
			continue
		}
		key, ok := bytes.CutPrefix(kv.Key, ks.prefix)
		if !ok {
			ks.log.Error("a response contained a key that does not belong to this application; the key was withheld: please report this bug",
				"prefix", string(ks.prefix))
			kv.Reset()
			continue
		}
		kv.Key = key
	}
}

func (ks keyspace) stripTxn(r *pb.TxnResponse) {
	for _, op := range r.GetResponses() {
		ks.strip(op.GetResponseRange().GetKvs()...)
		ks.strip(op.GetResponsePut().GetPrevKv())
		ks.strip(op.GetResponseDeleteRange().GetPrevKvs()...)
		ks.stripTxn(op.GetResponseTxn())
	}
}
