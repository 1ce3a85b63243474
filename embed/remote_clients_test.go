package embed_test

import (
	"context"
	"errors"
	"net"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/embed/router"
)

// remoteClientOf returns a plain gRPC connection to a member's server for remote clients.
func remoteClientOf(t *testing.T, m *embed.Member) *grpc.ClientConn {
	t.Helper()
	dial := remoteSocketOf(t, m)
	c, err := grpc.NewClient("passthrough:///m", grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithDefaultCallOptions(grpc.WaitForReady(true)),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return dial(ctx) }))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

// greeting returns how a member greets a new connection: "serves", "full" or "nothing".
func greeting(m *embed.Member) string {
	got := "nothing"
	m.ServeProxy(nil, func(full bool) error {
		got = map[bool]string{false: "serves", true: "full"}[full]
		return errors.New("that is enough")
	})
	return got
}

// A member at its limit reports that it is full, and accepts remote clients again once one disconnects.
func TestFullMember(t *testing.T) {
	m := startReady(t, fastConfig(t))
	m.LimitRemoteClients(1)
	c := remoteClientOf(t, m)
	if _, err := pb.NewKVClient(c).Range(t.Context(), &pb.RangeRequest{Key: []byte("k")}); err != nil {
		t.Fatal(err)
	}
	if got := greeting(m); got != "full" {
		t.Errorf("the greeting of a full member is %s", got)
	}
	c.Close()
	eventually(t, "the member accepts remote clients again", func() bool { return greeting(m) == "serves" })
}

// A remote client that is greeted while the member stops starts no server, since Stop would not wait for it.
func TestFirstRemoteClientDuringStop(t *testing.T) {
	t.Parallel()
	m := startReady(t, fastConfig(t))
	ours, theirs := net.Pipe()
	theirs.Close()
	stopped := errors.New("the member does not greet")
	m.ServeProxy(ours, func(bool) error {
		stopped = m.Stop(t.Context())
		return nil
	})
	if stopped != nil {
		t.Fatal(stopped)
	}
	if m.HadRemoteClients() {
		t.Error("the member has started a server after its stop")
	}
}

// A paused leader may have been deposed without knowing it. It accepts no write from a remote client until a majority
// has confirmed it. Once it knows that it has no majority, it greets no new remote client.
func TestRemoteClientOfDeposedLeader(t *testing.T) {
	t.Parallel()
	ms := startCluster(t, 3)
	m := leader(t, ms)
	kv := pb.NewKVClient(remoteClientOf(t, m))
	if _, err := kv.Range(t.Context(), &pb.RangeRequest{Key: []byte("k"), Serializable: true}); err != nil {
		t.Fatal(err)
	}
	for _, other := range ms {
		if other != m {
			other.Abandon(t.Context())
		}
	}
	m.SimulatePause()
	const size = 100 << 10
	ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	if _, err := kv.Put(ctx, &pb.PutRequest{Key: []byte("k"), Value: make([]byte, size)}); err == nil {
		t.Error("a write succeeded without a majority")
	}
	if m.LogSize() >= size {
		t.Error("the write is in its log, and may take effect after later ones")
	}
	eventually(t, "it knows no leader", func() bool { return m.Status().Leader == 0 })
	if got := greeting(m); got != "nothing" {
		t.Errorf("the greeting of a member without a leader is %s", got)
	}
}

// Only the leader renews the leases of remote clients. Followers redirect them.
func TestRemoteClientRenewals(t *testing.T) {
	t.Parallel()
	ms := startCluster(t, 3)
	leader(t, ms)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for _, m := range ms {
		leases := pb.NewLeaseClient(remoteClientOf(t, m))
		eventually(t, "the leader answers, and a follower refuses", func() bool { // a busy machine may elect meanwhile
			s, err := leases.LeaseKeepAlive(ctx)
			if err != nil {
				t.Fatal(err)
			}
			defer s.CloseSend()
			s.Send(&pb.LeaseKeepAliveRequest{ID: 7})
			_, err = s.Recv()
			if now := m.Status(); now.Leader == now.ID {
				return err == nil
			}
			return errors.Is(err, router.ErrNotLeading)
		})
	}
}
