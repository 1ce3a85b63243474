package recipes

import (
	"errors"
	"fmt"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/recipes/internal/line"
	"github.com/quorate/quorate/recipes/internal/topiclog"
)

// A topicBatch is the messages that one key gets. It is sent until it is answered.
//
// Each try demands that the key is absent, and that the topic's key "turn" is unchanged since the
// first try. No batch is dropped under the turn in which it was put. So no try succeeds after
// another has. No try demands that "turn" is absent, since it is absent again once the topic is removed.
type topicBatch struct {
	p      *publisher
	w      write
	shared bool // it counts in publisher.underWay

	// Guarded by publisher.mu.
	messages []*outgoing
	bytes    int
	sealed   bool // it may have been sent, so no message can leave

	// Of a message that is alone.
	guard []clientv3.Cmp
	id    string           // PublishOptions.ID
	lease clientv3.LeaseID // on which that is remembered
	fresh line.Instant     // until when the lease may be used

	// Owned by the goroutine that sends the write.
	key, value string
	turn       int64 // what the tries demand
	since      int64 // a revision that the store had reached before the first of these tries
	began      time.Time
	doubt      bool // a try under an earlier turn may have arrived

	ended chan struct{} // closes when key, rev and err are final
	rev   int64         // at which it was put
	err   error
}

func (p *publisher) newBatch() *topicBatch {
	b := &topicBatch{p: p, ended: make(chan struct{})}
	b.w = write{op: b.op, width: 8, again: b.wanted, done: b.answered}
	return b
}

// send hands the batch to the client's writes. A nil batch is nothing to send.
func (b *topicBatch) send() {
	if b == nil {
		return
	}
	b.p.mu.Lock()
	b.w.size = b.bytes + 4*len(b.p.t.prefix) + 200
	b.p.mu.Unlock()
	b.w.refusable = !b.doubt
	b.p.t.c.queueing.writes.add(&b.w)
}

// wanted reports whether a caller still waits for the batch.
func (b *topicBatch) wanted() bool {
	if b.id != "" && b.p.t.c.engine.Clock.Now() > b.fresh {
		return false // its ID would be remembered for less than ten minutes
	}
	b.p.mu.Lock()
	defer b.p.mu.Unlock()
	return slices.ContainsFunc(b.messages, func(m *outgoing) bool { return m.ctx.Err() == nil })
}

// seal fixes the batch's key and value, once. The key stays empty if all messages have left.
func (b *topicBatch) seal() {
	b.p.mu.Lock()
	was := b.sealed
	b.sealed = true
	b.p.mu.Unlock()
	if was || len(b.messages) == 0 {
		return
	}
	entries := make([]topiclog.Entry, len(b.messages))
	for i, m := range b.messages {
		m.line, entries[i] = i, m.Entry
	}
	q := b.p.t.c.queueing
	b.began = time.Now()
	b.key, b.value = q.nextID(ItemOptions{}, q.reached.rev.Load()), topiclog.Encode(b.began, entries...)
}

func (b *topicBatch) op() clientv3.Op {
	t := b.p.t
	// Another batch may have learned of a newer turn. Under that one, this batch could have been
	// dropped already, and would come again.
	if b.w.sent == 0 {
		b.turn, b.since = b.p.turn.Load(), t.c.queueing.reached.rev.Load()
	}
	turn := t.logKey(topiclog.TurnKey)
	if b.turn == 0 {
		return b.learnTurn(turn)
	}
	if b.seal(); b.key == "" {
		return clientv3.OpTxn(nil, nil, nil)
	}
	key := t.logKey(b.key)
	ifs := append([]clientv3.Cmp{clientv3.Compare(clientv3.ModRevision(turn), "=", b.turn), line.Absent(key)}, b.guard...)
	then := []clientv3.Op{clientv3.OpPut(key, b.value)}
	instead := []clientv3.Op{clientv3.OpGet(turn), clientv3.OpGet(key, clientv3.WithKeysOnly())}
	if b.id != "" {
		known := t.idKey(b.id)
		ifs = append(ifs, line.Absent(known))
		then = append(then, clientv3.OpPut(known, b.key, clientv3.WithLease(b.lease)))
		instead = append(instead, clientv3.OpGet(known))
	}
	return clientv3.OpTxn(ifs, then, instead)
}

// learnTurn is a try that only reads the turn. One batch at a time also makes the first turn, since a
// transaction may put a key only once.
func (b *topicBatch) learnTurn(key string) clientv3.Op {
	get := clientv3.OpGet(key)
	then := []clientv3.Op{get}
	if b.p.opener.CompareAndSwap(nil, b); b.p.opener.Load() == b {
		then = []clientv3.Op{clientv3.OpPut(key, ""), get}
	}
	return clientv3.OpTxn([]clientv3.Cmp{line.Absent(key)}, then, []clientv3.Op{get})
}

var errMayBeDropped = fmt.Errorf("%w: an answer was lost, and the topic has dropped messages since", ErrUnknownOutcome)

func (b *topicBatch) answered(r *pb.ResponseOp, rev int64, err error) {
	txn := r.GetResponseTxn()
	b.p.opener.CompareAndSwap(b, nil)
	if err == nil && b.turn == 0 {
		b.p.turn.CompareAndSwap(0, rangedKey(txn, len(txn.GetResponses())-1).ModRevision)
		if txn.GetSucceeded() {
			b.p.begunAnew()
		}
		b.sendAnew()
		return
	}
	if err != nil || txn.GetSucceeded() {
		b.end(rev, err)
		return
	}
	turn, own, known := rangedKey(txn, 0).ModRevision, rangedKey(txn, 1), rangedKey(txn, 2)
	b.p.turn.Store(turn)
	// An earlier try can have arrived and been dropped only if the turn has changed since it was sent.
	b.doubt = b.doubt || b.w.sent > 1 && turn != b.turn && (turn > b.since || turn == 0)
	switch {
	case own.CreateRevision != 0: // an earlier try has arrived
		b.end(own.CreateRevision, nil)
	case known.CreateRevision != 0: // likewise, or another message has this ID; both keys have one revision
		b.key = string(known.Value)
		b.end(known.CreateRevision, nil)
	case b.doubt && b.id == "":
		b.end(0, errMayBeDropped)
	case turn == b.turn: // only the guard is left to blame
		b.end(0, ErrLost)
	default:
		// No earlier try can arrive any more, and none has. With an ID that is sure if the next try
		// succeeds: then the lease still lives, and the ID's key would have been there.
		b.sendAnew()
	}
}

func (b *topicBatch) sendAnew() {
	b.w.sent = 0
	b.send()
}

// rangedKey returns the key that operation i of a transaction has read; an empty one if there is none.
func rangedKey(txn *pb.TxnResponse, i int) *mvccpb.KeyValue {
	if rs := txn.GetResponses(); i < len(rs) && len(rs[i].GetResponseRange().GetKvs()) > 0 {
		return rs[i].GetResponseRange().Kvs[0]
	}
	return &mvccpb.KeyValue{}
}

func (b *topicBatch) end(rev int64, err error) {
	b.p.mu.Lock()
	sealed, n := b.sealed, len(b.messages)
	b.p.mu.Unlock()
	unknown := errors.Is(err, ErrUnknownOutcome)
	if err != nil && b.doubt && !unknown {
		if line.Busy(err) { // that would promise that the message has not come
			err = errEarlierTry
		}
		err, unknown = errors.Join(errMayBeDropped, err), true
	}
	var took time.Duration
	switch {
	case line.NoSpace(err) && !unknown:
		b.p.trimSoon()
	case !sealed || n == 0:
	case err == nil:
		took = time.Since(b.began)
		b.p.count(n, len(b.value), rev) // before the callers go on, so that their Close waits for the trim
	case unknown:
		b.p.count(n, len(b.value), 0)
	}
	b.rev, b.err = rev, err
	if b.shared {
		b.p.next(n, took)
	}
	close(b.ended)
}
