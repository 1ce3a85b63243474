package recipes

import (
	"fmt"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/recipes/internal/line"
)

// Op returns an operation that enqueues v as part of a transaction of yours, such as that of
// Delivery.OnAck. Op itself asks nobody. The error wraps ErrOption if the queue has a Bound.
//
// Call Op again for each item. A second commit of the same operation changes nothing while the item
// is in the queue, but enqueues it again afterwards. So a transaction that you may send twice needs
// a condition that holds only once. The transaction of OnAck has such a condition.
func (q *Queue[T]) Op(v T) (clientv3.Op, error) {
	if q.q.err != nil {
		return clientv3.Op{}, q.q.err
	}
	if q.q.opt.Bound > 0 {
		return clientv3.Op{}, optionError(fmt.Sprintf("an operation that enqueues into the bounded queue %q", q.q.name),
			"the queue may be full when the transaction commits", "use Enqueue, or take Bound off the queue")
	}
	value, err := encodeValue(v)
	if err != nil {
		return clientv3.Op{}, fmt.Errorf("encode an item for queue %q: %w", q.q.name, err)
	}
	s, b := q.q.c.queueing, batch{q: q.q}
	it := newItem{uid: q.q.nextRef(b.o, s.reached.rev.Load()), payload: value}
	// A second put would take the item from the consumer that has it.
	return clientv3.OpTxn([]clientv3.Cmp{line.Absent(q.q.itemKey(it.uid))}, []clientv3.Op{b.put(it, 0)}, nil), nil
}
