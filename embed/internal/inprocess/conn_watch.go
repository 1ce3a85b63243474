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

// watchStream is a gRPC watch stream on top of the client's own watcher. clientv3.NewWatcher uses it for an in-process
// client. SendMsg never waits for RecvMsg, because the client could then deadlock (etcd#18879).
type watchStream struct {
	baseStream
	watcher clientv3.Watcher
	out     chan watchResult

	header *pb.ResponseHeader // of the last response; owned by the one goroutine that receives

	// Owned by the one goroutine that sends.
	open    map[int64]context.CancelFunc
	nextID  int64
	created chan struct{} // closed once the newest watch has sent its created response
}

// watchResult is a response, or the error that ends the stream.
type watchResult struct {
	resp *pb.WatchResponse
	err  error
}

func NewWatchStream(ctx context.Context, source clientv3.Watcher) *watchStream {
	w := &watchStream{
		baseStream: baseStream{ctx: ctx},
		watcher:    source,
		out:        make(chan watchResult),
		open:       map[int64]context.CancelFunc{},
		created:    make(chan struct{}),
	}
	close(w.created)
	return w
}

func (w *watchStream) SendMsg(m any) error {
	if w.ctx.Err() != nil {
		return status.FromContextError(w.ctx.Err()).Err()
	}
	switch r := m.(*pb.WatchRequest).GetRequestUnion().(type) {
	case *pb.WatchRequest_CreateRequest:
		w.create(r.CreateRequest)
	case *pb.WatchRequest_CancelRequest:
		if cancel := w.open[r.CancelRequest.GetWatchId()]; cancel != nil {
			cancel()
			delete(w.open, r.CancelRequest.GetWatchId())
		}
	case *pb.WatchRequest_ProgressRequest:
		return w.watcher.RequestProgress(w.ctx)
	}
	return nil
}

func (w *watchStream) RecvMsg(m any) error {
	select {
	case r := <-w.out:
		if r.err != nil {
			return r.err
		}
		// etcd sends no response without a header. The events have been cloned already.
		resp, events := m.(*pb.WatchResponse), r.resp.Events
		w.header = cmp.Or(r.resp.Header, w.header, &pb.ResponseHeader{})
		r.resp.Header, r.resp.Events = w.header, nil
		err := CopyMessage(resp, r.resp)
		resp.Events = events
		return err
	case <-w.ctx.Done():
		return status.FromContextError(w.ctx.Err()).Err()
	}
}

func (w *watchStream) create(r *pb.WatchCreateRequest) {
	id := r.WatchId
	var invalid error
	switch {
	case len(r.RangeEnd) > 0 && string(r.RangeEnd) != "\x00" && bytes.Compare(r.Key, r.RangeEnd) >= 0: // it takes no ID
		invalid = mvcc.ErrEmptyWatcherRange
	case id != clientv3.AutoWatchID && w.open[id] != nil:
		invalid = mvcc.ErrWatcherDuplicateID
	case id == clientv3.AutoWatchID:
		for w.open[w.nextID] != nil {
			w.nextID++
		}
		id = w.nextID // the first is 0, as with etcd; some clients assume that
		w.nextID++
	}
	previous, created := w.created, make(chan struct{})
	w.created = created
	if invalid != nil {
		go func() {
			<-previous
			w.sendResponse(&pb.WatchResponse{WatchId: clientv3.InvalidWatchID, Created: true, Canceled: true, CancelReason: invalid.Error()})
			close(created)
		}()
		return
	}
	ctx, cancel := context.WithCancel(w.ctx)
	w.open[id] = cancel
	from := w.watcher.Watch(ctx, string(r.Key), watchOptions(r)...)
	go func() {
		defer cancel()
		<-previous
		started := w.sendCreated(id, from)
		close(created)
		if started {
			w.forward(id, from)
		}
	}()
}

// forward passes on a watch's responses. If the server cancels the watch for a reason other than a compaction, the
// member has stopped or has no leader. The whole stream then ends, as it would on a network connection.
func (w *watchStream) forward(id int64, from clientv3.WatchChan) {
	compacted := false
	for e := range from {
		if e.Canceled && e.CompactRevision == 0 {
			w.send(watchResult{err: e.Err()})
			return
		}
		compacted = e.Canceled
		w.sendResponse(toProtoResponse(id, e))
	}
	if !compacted {
		w.sendResponse(&pb.WatchResponse{WatchId: id, Canceled: true})
	}
}

// sendCreated sends a watch's created response, or its refusal. Clients match these responses to their requests by
// order.
func (w *watchStream) sendCreated(id int64, from clientv3.WatchChan) (started bool) {
	first, ok := <-from
	switch {
	case !ok: // the watch's client is closed
		first = clientv3.WatchResponse{Canceled: true, CancelReason: rpctypes.ErrStopped.Error()}
		fallthrough
	case first.Canceled:
		id = clientv3.InvalidWatchID
	}
	resp := toProtoResponse(id, first)
	resp.Created = true
	w.sendResponse(resp)
	return !first.Canceled
}

func (w *watchStream) sendResponse(r *pb.WatchResponse) { w.send(watchResult{resp: r}) }

func (w *watchStream) send(r watchResult) {
	select {
	case w.out <- r:
	case <-w.ctx.Done():
	}
}

func toProtoResponse(id int64, r clientv3.WatchResponse) *pb.WatchResponse {
	resp := &pb.WatchResponse{
		Header: r.Header, WatchId: id, Created: r.Created, Canceled: r.Canceled,
		CompactRevision: r.CompactRevision, CancelReason: r.CancelReason,
	}
	for _, e := range r.Events {
		resp.Events = append(resp.Events, (*mvccpb.Event)(e))
	}
	return resp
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
