package router

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/quorate/quorate/embed/internal/failure"
	"github.com/quorate/quorate/embed/internal/inprocess"
)

// stubMember is a member that returns err for every transaction and read.
type stubMember struct {
	pb.KVClient
	err error
}

func (m stubMember) Calls() *inprocess.Calls {
	return &inprocess.Calls{KV: m, Endpoint: membersEndpoint}
}

func (stubMember) CheckResponsive(context.Context) error { return nil }

func (m stubMember) Range(context.Context, *pb.RangeRequest, ...grpc.CallOption) (*pb.RangeResponse, error) {
	return &pb.RangeResponse{}, m.err
}

func (m stubMember) Txn(context.Context, *pb.TxnRequest, ...grpc.CallOption) (*pb.TxnResponse, error) {
	return &pb.TxnResponse{}, m.err
}

// A read continues with the next target. A write may have taken effect, so it is not repeated.
func TestReadsOutliveRemovedMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rt := New()
		defer rt.Close()
		rt.Put(stubMember{err: failure.ErrRemoved})
		c, ctx := rt.Client(), t.Context()
		time.AfterFunc(time.Second, rt.Clear)
		time.AfterFunc(time.Minute, func() { rt.Put(stubMember{}) })
		if _, err := c.Txn(ctx).Then(clientv3.OpPut("k", "v")).Commit(); !errors.Is(err, failure.ErrRemoved) {
			t.Errorf("the write returned %v", err)
		}
		read := make(chan error, 2)
		go func() { _, err := c.Get(ctx, "k"); read <- err }()
		go func() { _, err := c.Txn(ctx).Then(clientv3.OpGet("k")).Commit(); read <- err }()
		if err := errors.Join(<-read, <-read); err != nil {
			t.Errorf("the reads returned %v", err)
		}
	})
}
