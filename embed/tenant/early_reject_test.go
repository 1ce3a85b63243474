//go:build full

package tenant

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"slices"
	"testing"
	"testing/iotest"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/listen"
)

// The stub replaces a request however frames and reads split it, and a closed connection frees its reservation.
func TestStub(t *testing.T) {
	var m memoryBudgets
	m.reserved.TryAcquire(maxReservedBytes-3<<16, maxReservedBytes)
	first := slices.Concat(make([]byte, 24), frame(frameHeaders, 0, 1), frame(frameData, 0, 1, 0, 0, 1, 2, 3, 4), frame(frameHeaders, 0, 3))
	sent := slices.Concat(first, frame(frameData, 0, 3, 0, 0, 1, 2), frame(frameData, 0, 3, 3, 4, 5))
	want := slices.Concat(first, frame(frameData, 0, 3, 0, 0, 0, 0), frame(frameData, 0, 3, 1, 0, 5))
	for _, in := range []io.Reader{bytes.NewReader(sent), iotest.OneByteReader(bytes.NewReader(sent))} {
		c, _ := countingListener{wire{Reader: in}, &m.inbound, &m.reserved}.Accept()
		if got, err := io.ReadAll(c); err != nil || !bytes.Equal(got, want) {
			t.Errorf("%v, %v", got, err)
		}
		c.Close()
	}
}

// A large request that does not fit is rejected alone: it has no effect, and its connection stays open.
func TestLargeRequestRejectedEarly(t *testing.T) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	ctx := t.Context()
	port, release, err := listen.ReservePorts(1)
	check(err)
	defer release()
	m, err := embed.Start(ctx, embed.Config{Name: "a", Dir: t.TempDir(), PeerURL: fmt.Sprint("http://127.0.0.1:", port), NoFsync: true, MinFreeBytes: -1})
	check(err)
	defer m.Stop(context.Background())
	<-m.Ready()
	ns, err := New(Config{Name: "a", Quota: 64 << 20, Store: m.Client().ActiveConnection(), Log: slog.New(slog.DiscardHandler)})
	check(err)
	defer ns.Close()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	check(err)
	ns.Serve(l)
	conn, err := grpc.NewClient(l.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithNoProxy())
	check(err)
	defer conn.Close()
	watch, err := pb.NewWatchClient(conn).Watch(ctx)
	check(err)
	check(watch.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("k")}}}))
	_, err = watch.Recv()
	check(err)
	put := func(size int) error {
		op := &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte("k"), Value: make([]byte, size)}}}
		_, err := pb.NewKVClient(conn).Txn(ctx, &pb.TxnRequest{Success: []*pb.RequestOp{op}})
		return err
	}
	ns.memory.reserved.TryAcquire(maxReservedBytes-512<<10, maxReservedBytes)
	if err := put(1 << 20); !errors.Is(err, rpctypes.ErrGRPCRequestTooManyRequests) {
		t.Errorf("a request that does not fit: %v", err)
	}
	ranges, err := pb.NewKVClient(conn).RangeStream(ctx, &pb.RangeRequest{Key: make([]byte, 1<<20)})
	if err == nil {
		_, err = ranges.Recv()
	}
	if !errors.Is(err, rpctypes.ErrGRPCRequestTooManyRequests) {
		t.Errorf("a stream's request that does not fit: %v", err)
	}
	check(put(400 << 10))
	check(put(400 << 10))
	r, err := watch.Recv()
	check(err)
	if n := len(r.Events[0].Kv.Value); n != 400<<10 {
		t.Errorf("the first value has %d bytes", n)
	}
}
