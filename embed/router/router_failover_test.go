package router

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/quorate/quorate/embed/internal/inprocess"
)

// frozenMember is a member whose disk hangs. Its reads wait for raft, or for the database if that is locked.
type frozenMember struct {
	pb.KVClient
	locked bool
	ready  chan struct{}
}

func (f frozenMember) Calls() *inprocess.Calls {
	return &inprocess.Calls{KV: f, Endpoint: membersEndpoint}
}
func (f frozenMember) Ready() <-chan struct{} { return f.ready }

func (f frozenMember) CheckResponsive(ctx context.Context) error {
	if f.locked {
		<-ctx.Done()
	}
	return ctx.Err()
}

func (f frozenMember) Range(ctx context.Context, _ *pb.RangeRequest, _ ...grpc.CallOption) (*pb.RangeResponse, error) {
	if f.locked {
		time.Sleep(time.Hour)
	}
	<-ctx.Done()
	return nil, ctx.Err()
}

// A read that waits for a frozen member is answered by others as soon as they serve the process.
func TestReadsLeaveFrozenMember(t *testing.T) {
	for key, m := range map[string]frozenMember{"k": {}, string(quorumCheckKey): {locked: true}} {
		withCluster(t, func(t *testing.T, c *fakeCluster, client *clientv3.Client) {
			others := c.router.currentTarget().remote
			c.router.Put(m)
			time.AfterFunc(time.Second, func() { c.router.PutRemote(others); c.router.Dismiss(m) })
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
			defer cancel()
			if _, err := client.Get(ctx, key); err != nil {
				t.Errorf("%s: %v", key, err)
			}
		})
	}
}

// A stream that requires a leader waits for the first one. Without one, it fails with a retryable error.
func TestStreamsAwaitFirstLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rt, m := New(), frozenMember{ready: make(chan struct{})}
		defer rt.Close()
		open := func(ctx context.Context) (time.Duration, error) {
			began := time.Now()
			_, err := routerConn{rt}.NewStream(ctx, nil, pb.Watch_Watch_FullMethodName)
			return time.Since(began), err
		}
		withLeader := clientv3.WithRequireLeader(t.Context())
		if took, err := open(t.Context()); took != 0 || err != nil {
			t.Errorf("a plain stream: %v after %v", err, took)
		}
		time.AfterFunc(time.Second, func() { rt.Put(m) })
		if _, err := open(withLeader); err != errStarting {
			t.Errorf("without a leader: %v", err)
		}
		time.AfterFunc(time.Second, func() { close(m.ready) })
		if took, err := open(withLeader); took != time.Second || err != nil {
			t.Errorf("with a leader: %v after %v", err, took)
		}
	})
}
