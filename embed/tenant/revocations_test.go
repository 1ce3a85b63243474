//go:build full

package tenant

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/quorate/quorate/internal/admit"
	"github.com/quorate/quorate/internal/space"
)

// slowFullStore admits the fewest writes in each raft round of one second, and only those that may use the reserve.
type slowFullStore struct {
	pb.KVClient
	permits chan struct{}
}

func (s slowFullStore) Put(ctx context.Context, _ *pb.PutRequest, _ ...grpc.CallOption) (*pb.PutResponse, error) {
	if !space.MayUseReserve(ctx) {
		return nil, space.ErrDatabaseFull
	}
	s.permits <- struct{}{}
	time.Sleep(time.Second)
	<-s.permits
	return &pb.PutResponse{}, nil
}

func TestRevocationTakesFewRounds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		part := Part{name: "shop", kv: slowFullStore{permits: make(chan struct{}, admit.MinPermits)}}
		for range 100 {
			start := time.Now()
			err := part.RevokeCertificates(t.Context())
			if rounds := time.Since(start) / time.Second; err != nil || rounds > 8 {
				t.Fatalf("%d rounds: %v", rounds, err)
			}
		}
	})
}
