package zookeeper

import (
	"context"
	"slices"
	"strconv"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/space"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/zookeeper/internal/tree"
	"github.com/quorate/quorate/zookeeper/internal/wire"
)

// maxBatchBytes is the size at which an entry takes no further item.
const maxBatchBytes = 256 << 10

// A request is one packet of a client, or an item of the server's own.
type request struct {
	tree.Item
	conn    *conn // nil if nobody waits for the response
	xid     int32
	refusal wire.Code // if set, this is the response, and the request does not enter the log
	arrived time.Time

	permit   permit
	reserved int // bytes for its response
}

// A writeQueue batches requests into log entries, in order. It has one entry in flight at a time. The next entry takes
// all requests that have queued up meanwhile.
//
// A server has two write queues, because an entry that the store refuses must be retried until it is stored. While that
// blocks the normal queue, the urgent queue still opens, moves and ends sessions, and releases locks. The urgent queue
// bypasses the rate limit, and may use the store's reserve.
type writeQueue struct {
	keyTag string
	queue  []*request
	wake   chan struct{} // the queue has grown

	inFlight []*request // the requests of the entry that is in flight
	key      string     // that entry's key at the last attempt
}

func newWriteQueue(keyTag string) writeQueue {
	return writeQueue{keyTag: keyTag, wake: make(chan struct{}, 1)}
}

func (q *writeQueue) add(r *request) {
	q.queue = append(q.queue, r)
	wait.Signal(q.wake)
}

// startBatch moves requests from the queue into an entry: at least one, and then up to that many bytes.
func (q *writeQueue) startBatch(bytes int) (items []tree.Item) {
	for _, r := range q.queue {
		bytes -= r.Size()
		if len(items) == tree.MaxItems || (bytes < 0 && len(items) > 0) {
			break
		}
		items = append(items, r.Item)
	}
	q.inFlight = slices.Clone(q.queue[:len(items)])
	q.queue = slices.Delete(q.queue, 0, len(items))
	return items
}

// finishBatch returns the requests of the entry with that key, if the entry came from this queue.
func (q *writeQueue) finishBatch(key string) (finished []*request) {
	if key == q.key {
		finished, q.inFlight = q.inFlight, nil
	}
	return finished
}

// appendLoop turns the requests of a write queue into entries, until the server stops.
func (s *server) appendLoop(q *writeQueue) {
	for n := int64(0); ; n++ {
		entry, ok := s.nextEntry(q)
		if !ok {
			return
		}
		s.appendEntry(q, s.name+"-"+q.keyTag+strconv.FormatInt(n, 36), toRecords(entry.Encode()))
	}
}

// nextEntry waits until the write queue has requests and may write. ok is false if the server has stopped.
func (s *server) nextEntry(q *writeQueue) (entry tree.Entry, ok bool) {
	for s.ctx.Err() == nil {
		var resume <-chan time.Time
		s.withLock(func() {
			if len(q.queue) == 0 {
				return
			}
			now := time.Now()
			bytes := maxBatchBytes
			delay := time.Duration(0)
			if q == &s.normal {
				bytes, delay = s.writeAllowance(now)
			}
			if delay > 0 {
				resume = time.After(delay)
				return
			}
			_, late := s.medianClock()
			entry = tree.Entry{Time: late, Limit: s.treeLimit(), Items: q.startBatch(bytes)}
		})
		if entry.Items != nil {
			return entry, true
		}
		select {
		case <-q.wake:
		case <-resume:
		case <-s.ctx.Done():
		}
	}
	return entry, false
}

// appendEntry returns once the watch has delivered the entry, or the server has stopped. The entry is applied once,
// however often it is sent and however late an attempt arrives:
//
//   - It is put only if its key is new.
//   - A checkpoint deletes that key, but only after a cut. So it is also put only while its generation lasts. When
//     the server sees a cut, it has seen all before it, and so knows whether the entry is in.
//
// A rejection proves nothing about an earlier attempt. So an entry is never abandoned, and never changed.
func (s *server) appendEntry(q *writeQueue, name string, records []logRecord) {
	ctx := s.ctx
	if q == &s.urgent {
		ctx = space.Reserve(ctx)
	}
	var answered int64                           // the generation for which the store has given a response
	for try, sent := 0, 0; s.ctx.Err() == nil; { // sent counts the records that the store has answered
		var gen int64
		var key string
		s.withLock(func() {
			if q.inFlight != nil {
				gen, key = s.log.gen, logKeys+hex(s.log.gen)+"/"+name
				if key != q.key { // a new generation needs all records again
					q.key, sent = key, 0
				}
			}
		})
		if key == "" {
			return
		}
		if gen == answered { // after a response, the watch has brought neither the entry nor a cut
			s.fail(errDataReplaced)
			return
		}
		var revision int64
		var err error
		for ; sent < len(records) && err == nil; sent++ {
			revision, err = s.put(ctx, try, gen, key+records[sent].suffix, records[sent].value)
		}
		if err != nil {
			wait.Backoff(s.ctx, try)
			try, sent = try+1, sent-1
		} else if s.awaitRevision(s.ctx, revision, progressInterval) == nil {
			answered = gen
		}
	}
}

// put makes one attempt to put a new key into a generation of the log. It returns the store's revision.
func (s *server) put(ctx context.Context, try int, gen int64, key, value string) (revision int64, err error) {
	resp, err := s.commit(ctx, try, []clientv3.Cmp{modifiedAt(cutKey, gen), modifiedAt(key, 0)}, clientv3.OpPut(key, value))
	if err != nil {
		return 0, err
	}
	return resp.Header.Revision, nil
}

// commit makes one attempt of a transaction.
func (s *server) commit(ctx context.Context, try int, guards []clientv3.Cmp, ops ...clientv3.Op) (*clientv3.TxnResponse, error) {
	ctx, cancel := attemptContext(ctx, try)
	defer cancel()
	return s.client.Txn(ctx).If(guards...).Then(ops...).Commit()
}

// attemptContext bounds one attempt of a call. The first is short, since a call to a dying leader gets no response.
// Later ones are long enough for a slow disk.
func attemptContext(ctx context.Context, try int) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, time.Second<<min(try, 3))
}

// dropFenced removes the queued requests that could only fail, because their session has ended or has another
// connection. So the queues stay bounded while the log is stalled and clients keep reconnecting.
func (s *server) dropFenced() {
	fenced := func(r *request) bool {
		session := s.tree.Session(r.Session)
		switch r.Op {
		case tree.OpReap:
			return false
		case tree.OpOpen, tree.OpMove:
			return r.conn.closing
		case tree.OpExpire:
			return session == nil
		}
		return session == nil || session.Conn != r.Conn
	}
	s.normal.queue = slices.DeleteFunc(s.normal.queue, fenced)
	s.urgent.queue = slices.DeleteFunc(s.urgent.queue, fenced)
}
