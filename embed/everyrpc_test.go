package embed_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/testenv"
)

// everyRPC sends every request that a stock etcd client can, with empty, huge and odd fields. A crash fails the test.
func everyRPC(ctx context.Context, conn grpc.ClientConnInterface, seed uint64, rounds int) error {
	var all []protoreflect.MethodDescriptor
	for _, name := range []string{
		"etcdserverpb.KV", "etcdserverpb.Watch", "etcdserverpb.Lease", "etcdserverpb.Cluster", "etcdserverpb.Maintenance", "etcdserverpb.Auth",
		"v3lockpb.Lock", "v3electionpb.Election", "grpc.health.v1.Health",
	} {
		d, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(name))
		if err != nil {
			return err
		}
		methods := d.(protoreflect.ServiceDescriptor).Methods()
		for i := range methods.Len() {
			all = append(all, methods.Get(i))
		}
	}
	var calls sync.WaitGroup
	sem := make(chan struct{}, 16)
	for i, method := range all {
		for round := range rounds {
			sem <- struct{}{}
			calls.Go(func() {
				defer func() { <-sem }()
				once, cancel := context.WithTimeout(ctx, 300*time.Millisecond)
				defer cancel()
				send(once, conn, method, rand.New(rand.NewPCG(seed, uint64(i*rounds+round))), round == 0)
			})
		}
	}
	calls.Wait()
	return nil
}

// send makes one call, and ignores the response.
func send(ctx context.Context, conn grpc.ClientConnInterface, method protoreflect.MethodDescriptor, r *rand.Rand, empty bool) {
	path := fmt.Sprintf("/%s/%s", method.Parent().FullName(), method.Name())
	request := func() proto.Message {
		m := newMessage(method.Input())
		if !empty {
			fillRandom(r, m.ProtoReflect(), 3)
		}
		return m
	}
	if !method.IsStreamingServer() {
		conn.Invoke(ctx, path, request(), newMessage(method.Output()))
		return
	}
	s, err := conn.NewStream(ctx, &grpc.StreamDesc{StreamName: string(method.Name()), ServerStreams: true, ClientStreams: method.IsStreamingClient()}, path)
	if err != nil {
		return
	}
	for range 1 + 3*r.IntN(2) {
		if s.SendMsg(request()) != nil || !method.IsStreamingClient() {
			break
		}
	}
	if r.IntN(2) == 0 {
		s.CloseSend()
	}
	for range 3 {
		if s.RecvMsg(newMessage(method.Output())) != nil {
			return
		}
	}
}

func newMessage(d protoreflect.MessageDescriptor) proto.Message {
	t, err := protoregistry.GlobalTypes.FindMessageByName(d.FullName())
	if err != nil {
		panic(err)
	}
	return t.New().Interface()
}

func fillRandom(r *rand.Rand, m protoreflect.Message, depth int) {
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		f := fields.Get(i)
		switch {
		case r.IntN(3) == 0 || f.IsMap():
		case f.IsList():
			l := m.Mutable(f).List()
			for range r.IntN(4) {
				if f.Message() == nil {
					l.Append(randomValue(r, f))
				} else if e := l.AppendMutable(); depth > 0 {
					fillRandom(r, e.Message(), depth-1)
				}
			}
		case f.Message() != nil:
			if e := m.Mutable(f).Message(); depth > 0 {
				fillRandom(r, e, depth-1)
			}
		default:
			m.Set(f, randomValue(r, f))
		}
	}
}

func randomValue(r *rand.Rand, f protoreflect.FieldDescriptor) protoreflect.Value {
	numbers := []int64{0, 0, 1, 1, 2, 3, 7, -1, 1 << 40, math.MaxInt64, math.MinInt64}
	texts := []string{"", "a", "a", "b", "\x00", "3.6", "3.6.0", "9.9", "3", "http://127.0.0.1:1", "x/y", strings.Repeat("x", 64<<10)}
	n, s := numbers[r.IntN(len(numbers))], texts[r.IntN(len(texts))]
	switch f.Kind() {
	case protoreflect.BoolKind:
		return protoreflect.ValueOfBool(n%2 != 0)
	case protoreflect.EnumKind:
		if r.IntN(4) > 0 {
			n = int64(r.IntN(f.Enum().Values().Len()))
		}
		return protoreflect.ValueOfEnum(protoreflect.EnumNumber(n))
	case protoreflect.Int32Kind:
		return protoreflect.ValueOfInt32(int32(n))
	case protoreflect.Uint32Kind:
		return protoreflect.ValueOfUint32(uint32(n))
	case protoreflect.Int64Kind:
		return protoreflect.ValueOfInt64(n)
	case protoreflect.Uint64Kind:
		return protoreflect.ValueOfUint64(uint64(n))
	case protoreflect.StringKind:
		return protoreflect.ValueOfString(s)
	case protoreflect.BytesKind:
		return protoreflect.ValueOfBytes([]byte(s))
	}
	panic("unsupported field kind: " + f.Kind().String())
}

// quickHash lowers the bcrypt cost to about a millisecond. Under the race detector the default cost would starve the
// other tests for half a minute.
func quickHash(c *embed.EtcdConfig) { c.BcryptCost = 4 }

// No request of a stock client kills the process or the member, or leaves a log entry that crashes a restart.
func TestEveryRPC(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	cfg := fastConfig(t)
	cfg.Socket = filepath.Join(testenv.ShortDir(t), "s")
	cfg.Logger = slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError}))
	cfg.EtcdConfig = quickHash
	cfg.Governed = func(context.Context, uint64) error { return errors.New("no member is removed here") }
	m := startReady(t, cfg)
	c := dial(t, cfg.Socket)
	for seed, conn := range []grpc.ClientConnInterface{c.ActiveConnection(), m.Client().ActiveConnection()} {
		if err := everyRPC(t.Context(), conn, uint64(seed), 20); err != nil {
			t.Fatal(err)
		}
	}
	checkServes := func(m *embed.Member) {
		t.Helper()
		if m.Err() != nil {
			t.Fatal("the member has died:", m.Err())
		}
		for _, kind := range []pb.AlarmType{pb.AlarmType_NOSPACE, pb.AlarmType_CORRUPT} { // which clients may raise
			l, err := m.Client().AlarmList(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			for _, a := range l.Alarms {
				m.Server().Alarm(t.Context(), &pb.AlarmRequest{Action: pb.AlarmRequest_DEACTIVATE, MemberID: a.MemberID, Alarm: kind})
			}
		}
		if _, err := m.Client().Put(t.Context(), "k", "v"); err != nil {
			t.Error(err)
		}
		r, err := m.Client().Snapshot(t.Context())
		if err == nil {
			_, err = io.Copy(io.Discard, r)
		}
		if err != nil {
			t.Error(err)
		}
	}
	// etcd reads its entire WAL when the storage version changes, and panics on unknown entries.
	c.Downgrade(t.Context(), clientv3.DowngradeEnable, "3.6") // fails if a random request has already enabled it
	eventually(t, "the storage version is downgraded", func() bool {
		s, err := c.Status(t.Context(), c.Endpoints()[0])
		return err == nil && strings.HasPrefix(s.StorageVersion, "3.6")
	})
	checkServes(m)
	stop(t, m)
	checkServes(startReady(t, cfg))
}

// No request kills a member in an unusual state: before the cluster has a version, without a leader, as a learner, or
// while it stops.
func TestEveryRPCInEachState(t *testing.T) {
	t.Parallel()
	storm := func(t *testing.T, m *embed.Member, c embed.Config) <-chan struct{} {
		t.Helper()
		done := make(chan struct{})
		socket, inside := dial(t, c.Socket).ActiveConnection(), m.Client().ActiveConnection()
		go func() {
			defer close(done)
			everyRPC(t.Context(), socket, 3, 3)
			everyRPC(t.Context(), inside, 4, 3)
		}()
		return done
	}
	checkAlive := func(t *testing.T, m *embed.Member, done <-chan struct{}) {
		t.Helper()
		waitFor(t, "all responses", done)
		if err := m.Err(); err != nil {
			t.Error("the member has died:", err)
		}
	}
	single := func(t *testing.T) embed.Config {
		c := fastConfig(t)
		c.Socket = filepath.Join(testenv.ShortDir(t), "s")
		c.EtcdConfig = quickHash
		c.Governed = func(context.Context, uint64) error { return errors.New("no member is removed here") }
		return c
	}
	t.Run("new", func(t *testing.T) {
		t.Parallel()
		c := single(t)
		m := start(t, c)
		checkAlive(t, m, storm(t, m, c))
	})
	t.Run("without a leader", func(t *testing.T) {
		t.Parallel()
		c := single(t)
		c.InitialCluster = map[string]string{c.Name: c.PeerURL, "b": freeURL(t), "c": freeURL(t)}
		m := start(t, c)
		checkAlive(t, m, storm(t, m, c))
	})
	t.Run("stopping", func(t *testing.T) {
		t.Parallel()
		for range 3 {
			c := single(t)
			m := startReady(t, c)
			done := storm(t, m, c)
			time.Sleep(50 * time.Millisecond)
			stop(t, m)
			checkAlive(t, m, done)
		}
	})
	t.Run("without a vote", func(t *testing.T) {
		t.Parallel()
		first := startReady(t, single(t))
		c := single(t)
		c.Name, c.RaftID = "b", 77
		c.InitialCluster = map[string]string{"a": first.Members()[0].PeerURLs[0]}
		if err := first.Admit(t.Context(), embed.MemberInfo{ID: 77, Name: "b", PeerURLs: []string{c.PeerURL}}); err != nil {
			t.Fatal(err)
		}
		m := startReady(t, c)
		checkAlive(t, m, storm(t, m, c))
		if !m.Status().Learner {
			t.Error("the learner was promoted")
		}
		checkAlive(t, first, storm(t, m, c))
	})
}
