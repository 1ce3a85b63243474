package inprocess

import (
	"bytes"
	"cmp"
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
	"google.golang.org/grpc/status"
)

// watches is a gRPC watch stream on top of the client's own watcher.
// clientv3.NewWatcher uses it for an in-process client. SendMsg never waits for
// RecvMsg, because the client could then deadlock (etcd#18879).
type watches struct {
	local
	to  clientv3.Watcher
	out chan watched

	header *pb.ResponseHeader // of the last answer; owned by the one goroutine that receives

	// Owned by the one goroutine that sends.
	open    map[int64]context.CancelFunc
	nextID  int64
	created chan struct{} // closed once the newest watch has sent its created response
}

// watched is an answer, or the error that ends the stream.
type watched struct {
	answer *pb.WatchResponse
	err    error
}

func NewWatches(ctx context.Context, to clientv3.Watcher) *watches {
	w := &watches{local: local{ctx: ctx}, to: to, out: make(chan watched), open: map[int64]context.CancelFunc{}, created: make(chan struct{})}
	close(w.created)
	return w
}

func (w *watches) SendMsg(m any) error {
	if w.ctx.Err() != nil {
		return status.FromContextError(w.ctx.Err()).Err()
	}
	switch r := m.(*pb.WatchRequest).GetRequestUnion().(type) {
	case *pb.WatchRequest_CreateRequest:
		w.create(r.CreateRequest)
	case *pb.WatchRequest_CancelRequest:
		if end := w.open[r.CancelRequest.GetWatchId()]; end != nil {
			end()
			delete(w.open, r.CancelRequest.GetWatchId())
		}
	case *pb.WatchRequest_ProgressRequest:
		return w.to.RequestProgress(w.ctx)
	}
	return nil
}

func (w *watches) RecvMsg(m any) error {
	select {
	case r := <-w.out:
		if r.err != nil {
			return r.err
		}
		// etcd sends no answer without a header. The events are the consumer's already, and need no copy.
		a, events := m.(*pb.WatchResponse), r.answer.Events
		w.header = cmp.Or(r.answer.Header, w.header, &pb.ResponseHeader{})
		r.answer.Header, r.answer.Events = w.header, nil
		err := Hand(a, r.answer)
		a.Events = events
		return err
	case <-w.ctx.Done():
		return status.FromContextError(w.ctx.Err()).Err()
	}
}

func (w *watches) create(r *pb.WatchCreateRequest) {
	id := r.WatchId
	var refusal error
	switch {
	case len(r.RangeEnd) > 0 && string(r.RangeEnd) != "\x00" && bytes.Compare(r.Key, r.RangeEnd) >= 0: // it takes no ID
		refusal = mvcc.ErrEmptyWatcherRange
	case id != clientv3.AutoWatchID && w.open[id] != nil:
		refusal = mvcc.ErrWatcherDuplicateID
	case id == clientv3.AutoWatchID:
		for w.open[w.nextID] != nil {
			w.nextID++
		}
		id = w.nextID // the first is 0, as with etcd; some clients assume that
		w.nextID++
	}
	after, created := w.created, make(chan struct{})
	w.created = created
	if refusal != nil {
		go func() {
			<-after
			w.say(&pb.WatchResponse{WatchId: clientv3.InvalidWatchID, Created: true, Canceled: true, CancelReason: refusal.Error()})
			close(created)
		}()
		return
	}
	ctx, end := context.WithCancel(w.ctx)
	w.open[id] = end
	from := w.to.Watch(ctx, string(r.Key), watchOptions(r)...)
	go func() {
		defer end()
		<-after
		begun := w.begin(id, from)
		close(created)
		if begun {
			w.follow(id, from)
		}
	}()
}

// follow passes on a watch's responses. If the server cancels the watch for a reason
// other than a compaction, the member has stopped or has no leader. The whole stream
// then ends, as it would on a network connection.
func (w *watches) follow(id int64, from clientv3.WatchChan) {
	compacted := false
	for e := range from {
		if e.Canceled && e.CompactRevision == 0 {
			w.send(watched{err: e.Err()})
			return
		}
		compacted = e.Canceled
		w.say(answerOf(id, e))
	}
	if !compacted {
		w.say(&pb.WatchResponse{WatchId: id, Canceled: true})
	}
}

// begin sends a watch's created response, or its refusal. Clients match these responses to
// their requests by order.
func (w *watches) begin(id int64, from clientv3.WatchChan) (begun bool) {
	first, ok := <-from
	switch {
	case !ok: // the watch's client is closed
		first = clientv3.WatchResponse{Canceled: true, CancelReason: rpctypes.ErrStopped.Error()}
		fallthrough
	case first.Canceled:
		id = clientv3.InvalidWatchID
	}
	a := answerOf(id, first)
	a.Created = true
	w.say(a)
	return !first.Canceled
}

func (w *watches) say(r *pb.WatchResponse) { w.send(watched{answer: r}) }

func (w *watches) send(r watched) {
	select {
	case w.out <- r:
	case <-w.ctx.Done():
	}
}

func answerOf(id int64, r clientv3.WatchResponse) *pb.WatchResponse {
	a := &pb.WatchResponse{
		Header: r.Header, WatchId: id, Created: r.Created, Canceled: r.Canceled,
		CompactRevision: r.CompactRevision, CancelReason: r.CancelReason,
	}
	for _, e := range r.Events {
		a.Events = append(a.Events, (*mvccpb.Event)(e))
	}
	return a
}

func watchOptions(r *pb.WatchCreateRequest) []clientv3.OpOption {
	o := []clientv3.OpOption{clientv3.WithCreatedNotify(), clientv3.WithRev(r.StartRevision)}
	if len(r.RangeEnd) > 0 {
		o = append(o, clientv3.WithRange(string(r.RangeEnd)))
	}
	if r.PrevKv {
		o = append(o, clientv3.WithPrevKV())
	}
	if r.ProgressNotify {
		o = append(o, clientv3.WithProgressNotify())
	}
	for _, f := range r.Filters {
		switch f {
		case pb.WatchCreateRequest_NOPUT:
			o = append(o, clientv3.WithFilterPut())
		case pb.WatchCreateRequest_NODELETE:
			o = append(o, clientv3.WithFilterDelete())
		}
	}
	return o
}
