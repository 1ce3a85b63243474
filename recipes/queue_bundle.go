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
	under := map[*Held]int{}
	for _, w := range group {
		i, found := under[w.under]
		switch {
		case w.under == nil:
			bs = append(bs, bundle{w})
		case found:
			bs[i] = append(bs[i], w)
		default:
			under[w.under] = len(bs)
			bs = append(bs, bundle{w})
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
