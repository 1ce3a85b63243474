package recipes

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// A bundle is one operation that carries several writes. Writes under the same presence share
// one comparison: if a consumer has finished a hundred items, only its presence is checked, not
// every item.
type bundle []*write

// bundled sorts a group into bundles.
func bundled(group []*write) (bs []bundle) {
	bs, under := make([]bundle, 0, len(group)), map[*Held]int{}
	for n, w := range group {
		own := bundle(group[n : n+1 : n+1]) // an append copies it
		i, found := under[w.under]
		switch {
		case w.under == nil:
			bs = append(bs, own)
		case found:
			bs[i] = append(bs[i], w)
		default:
			under[w.under] = len(bs)
			bs = append(bs, own)
		}
	}
	return bs
}

func (b bundle) op() clientv3.Op {
	if len(b) == 1 {
		return b[0].op()
	}
	bare := make([]clientv3.Op, len(b))
	for i, w := range b {
		bare[i] = *w.bare
	}
	return clientv3.OpTxn([]clientv3.Cmp{b[0].under.Guard()}, bare, nil)
}

// sendBundles sends the operations of bundles as one transaction, and returns the answer to each. A
// bundle of acks that is alone becomes that transaction, since the server checks the keys of each level anew.
func sendBundles(txn clientv3.Txn, bs []bundle, ops []clientv3.Op) (answers []*pb.ResponseOp, rev int64, err error) {
	flat := len(bs) == 1 && len(bs[0]) > 1
	if flat {
		ifs, then, _ := ops[0].Txn()
		txn, ops = txn.If(ifs...), then
	}
	r, err := txn.Then(ops...).Commit()
	switch {
	case err != nil:
		return nil, 0, err
	case flat:
		return []*pb.ResponseOp{{Response: &pb.ResponseOp_ResponseTxn{ResponseTxn: (*pb.TxnResponse)(r)}}}, r.Header.Revision, nil
	}
	return r.Responses, r.Header.Revision, nil
}

// succeeded is the answer to a transaction whose condition was met.
var succeeded = &pb.ResponseOp{Response: &pb.ResponseOp_ResponseTxn{ResponseTxn: &pb.TxnResponse{Succeeded: true}}}

// done passes the answer to the writes. If the presence is gone, nothing has happened: done returns
// the writes, which must be sent again, each with a comparison of its own.
func (b bundle) done(r *pb.ResponseOp, rev int64) (again []*write) {
	if len(b) == 1 {
		b[0].done(r, rev, nil)
		return nil
	}
	gone := !r.GetResponseTxn().GetSucceeded()
	for _, w := range b {
		if gone {
			w.sent--
			w.under = nil
		} else {
			w.done(succeeded, rev, nil)
		}
	}
	if gone {
		return b
	}
	return nil
}
