package embed_test

import (
	"context"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/quorate/quorate/internal/testenv"
)

// A watch from a past revision gets no progress notification before its events. Afterwards one progress request is
// enough, even if the store does not change.
func TestProgressAfterEvents(t *testing.T) {
	t.Parallel()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	cfg := fastConfig(t)
	cfg.Socket = testenv.ShortDir(t) + "/s"
	put, err := startReady(t, cfg).Client().Put(ctx, "k", "v")
	check(err)
	conn, err := grpc.NewClient("unix://"+cfg.Socket, grpc.WithTransportCredentials(insecure.NewCredentials()))
	check(err)
	defer conn.Close()
	progress := &pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}}
	create := func(from int64) *pb.WatchRequest {
		return &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("k"), StartRevision: from}}}
	}
	streams := make([]pb.Watch_WatchClient, 50) // etcd chooses between its queues at random
	for i := range streams {
		streams[i], err = pb.NewWatchClient(conn).Watch(ctx)
		check(err)
		check(streams[i].Send(create(0)))
		for range 100 { // fewer than etcd's queue holds
			check(streams[i].Send(progress))
		}
		check(streams[i].Send(create(put.Header.Revision)))
	}
	for _, s := range streams {
		for created := 0; ; {
			r, err := s.Recv()
			check(err)
			if len(r.Events) > 0 {
				break
			}
			if r.Created {
				created++
			} else if created == 2 {
				t.Fatalf("progress to revision %d came before the event of revision %d", r.Header.Revision, put.Header.Revision)
			}
		}
		check(s.Send(progress))
		r, err := s.Recv()
		check(err)
		if r.WatchId != clientv3.InvalidWatchID || r.Header.Revision < put.Header.Revision {
			t.Fatalf("the progress response is %v", r)
		}
	}
}
