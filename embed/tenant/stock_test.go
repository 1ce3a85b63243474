package tenant_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/url"
	"slices"
	"sync"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	etcd "go.etcd.io/etcd/server/v3/embed"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/quorate/quorate/node"
)

// neighbours sort before and after the keys of the application "patroni".
var neighbours = []string{"\x00", "a", "z", "\xff", "/quorate/app", "/quorate/app/", "/quorate/app/a/x", "/quorate/app/zz/x", "/quorate/app0",
	"/quorate/app/patroni", "/quorate/app/patroni0", "/quorate/app/patroni-2/a"}

// The same random calls go to an application and to a stock etcd. All responses, errors and events must match, except
// for revisions and lease IDs. No neighbouring key may be visible or modified.
func TestMatchesStockEtcd(t *testing.T) {
	t.Parallel()
	ctx := testContext(t)
	n := start(t, node.App{Name: "patroni"})
	foreign := must(n.Etcd().Grant(ctx, 3600)).ID
	for _, key := range neighbours {
		must(n.Etcd().Put(ctx, key, "neighbour", clientv3.WithLease(foreign)))
	}
	// The calls name leases by small numbers. 1 and 2 are the caller's; 3 is foreign or does not exist.
	app := &side{conn: connect(t, n, "patroni"), leases: map[int64]int64{3: int64(foreign)}}
	stock := &side{conn: startStock(t), leases: map[int64]int64{3: 333}}
	for _, s := range []*side{app, stock} {
		s.grant(ctx, 1)
		s.grant(ctx, 2)
		s.watch(ctx, "", "\x00")
		s.watch(ctx, "a", "b")
		s.watch(ctx, "/", "")
	}

	calls := requestGenerator{rand.New(rand.NewPCG(7, 7))}
	responses := 0
	refusals := 0
	for range 1500 {
		r := calls.next()
		a, aerr := app.call(ctx, r)
		b, berr := stock.call(ctx, r)
		if fmt.Sprint(aerr) != fmt.Sprint(berr) || (aerr == nil && !proto.Equal(a, b)) {
			t.Fatalf("%T %v\napplication: %v, %v\nstock etcd:  %v, %v", r, r, a, aerr, b, berr)
		}
		if aerr != nil {
			refusals++
			continue
		}
		responses++
		if revoke, ok := r.(*pb.LeaseRevokeRequest); ok {
			app.grant(ctx, revoke.ID)
			stock.grant(ctx, revoke.ID)
		}
	}

	must(n.Etcd().Put(ctx, "z", "neighbour", clientv3.WithLease(foreign))) // an event that must not be delivered
	a, b := app.events(ctx), stock.events(ctx)
	if !slices.Equal(a, b) {
		t.Errorf("the watches differ: %d events of the application, %d of the stock etcd", len(a), len(b))
	}
	for _, key := range neighbours {
		if got := must(n.Etcd().Get(ctx, key)); got.Count != 1 || string(got.Kvs[0].Value) != "neighbour" {
			t.Errorf("the neighbour %q is now %v", key, got.Kvs)
		}
	}
	if responses < 500 || refusals < 100 || len(a) < 300 {
		t.Errorf("too little was compared: %d responses, %d errors, %d events", responses, refusals, len(a))
	}
}

func startStock(t *testing.T) *grpc.ClientConn {
	conn, _ := startStockIn(t, t.TempDir(), nil)
	return conn
}

func startStockIn(t *testing.T, dir string, configure func(*etcd.Config)) (_ *grpc.ClientConn, stop func()) {
	cfg := etcd.NewConfig()
	urls := []url.URL{{Scheme: "http", Host: "127.0.0.1:0"}}
	cfg.ListenClientUrls = urls
	cfg.AdvertiseClientUrls = urls
	cfg.ListenPeerUrls = urls
	cfg.AdvertisePeerUrls = urls
	cfg.InitialCluster = cfg.InitialClusterFromName(cfg.Name)
	cfg.Dir = dir
	cfg.UnsafeNoFsync = true
	cfg.TickMs = 20
	cfg.ElectionMs = 100
	cfg.EnableGRPCGateway = false
	cfg.ZapLoggerBuilder = etcd.NewZapLoggerBuilder(zap.NewNop())
	if configure != nil {
		configure(cfg)
	}
	e := must(etcd.StartEtcd(cfg))
	stop = sync.OnceFunc(e.Close)
	t.Cleanup(stop)
	<-e.Server.ReadyNotify()
	return dial(t, e.Clients[0].Addr().String()), stop
}

// A requestGenerator generates random requests on few keys, so that they collide.
type requestGenerator struct{ *rand.Rand }

var (
	someKeys = []string{"", "\x00", "a", "ab", "a/", "b", "/", "/x", "\xff", "\xff\xff", "/quorate/app/a/x", "0", "../a", "/quorate/v1/lock/x/1"}
	someEnds = append([]string{"", "", "", "\x00", "\x00", "\x00\x00", "c"}, someKeys...)
)

func (g requestGenerator) key() []byte   { return []byte(someKeys[g.IntN(len(someKeys))]) }
func (g requestGenerator) end() []byte   { return []byte(someEnds[g.IntN(len(someEnds))]) }
func (g requestGenerator) value() []byte { return fmt.Append(nil, g.IntN(4)) }
func (g requestGenerator) lease() int64  { return 1 + g.Int64N(3) }
func (g requestGenerator) oneIn(n int) bool {
	return g.IntN(n) == 0
}

func (g requestGenerator) next() proto.Message {
	switch n := g.IntN(40); {
	case n < 12:
		return g.put()
	case n < 18:
		return &pb.RangeRequest{Key: g.key(), RangeEnd: g.end(), Limit: g.Int64N(4), KeysOnly: g.oneIn(4), CountOnly: g.oneIn(5),
			SortOrder: pb.RangeRequest_SortOrder(g.IntN(3)), SortTarget: pb.RangeRequest_SortTarget(g.IntN(5))}
	case n < 20: // as a stream: see call
		return &pb.RangeRequest{Key: g.key(), RangeEnd: g.end(), Serializable: true}
	case n < 23:
		return &pb.DeleteRangeRequest{Key: g.key(), RangeEnd: g.end(), PrevKv: g.oneIn(2)}
	case n == 23:
		return &pb.LeaseRevokeRequest{ID: g.lease()}
	case n == 24:
		return &pb.LeaseTimeToLiveRequest{ID: g.lease(), Keys: true}
	case n == 25:
		return &pb.LeaseKeepAliveRequest{ID: g.lease()}
	case n == 26:
		return &pb.LeaseLeasesRequest{}
	}
	return g.txn(0)
}

func (g requestGenerator) put() *pb.PutRequest {
	r := &pb.PutRequest{Key: g.key(), Value: g.value(), PrevKv: g.oneIn(2)}
	switch g.IntN(10) {
	case 0:
		r.IgnoreLease = true
	case 1:
		r.IgnoreValue, r.Value = true, nil
	case 2, 3, 4:
		r.Lease = g.lease()
	}
	return r
}

func (g requestGenerator) txn(depth int) *pb.TxnRequest {
	r := &pb.TxnRequest{}
	for range g.IntN(3) {
		r.Compare = append(r.Compare, &pb.Compare{Key: g.key(), RangeEnd: g.end(), Target: pb.Compare_VALUE,
			Result: pb.Compare_CompareResult(g.IntN(4)), TargetUnion: &pb.Compare_Value{Value: g.value()}})
	}
	for range g.IntN(3) {
		r.Success = append(r.Success, g.op(depth))
	}
	for range g.IntN(3) {
		r.Failure = append(r.Failure, g.op(depth))
	}
	return r
}

func (g requestGenerator) op(depth int) *pb.RequestOp {
	switch n := g.IntN(41); {
	case n < 16:
		return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: g.put()}}
	case n < 22:
		end := g.end()
		if string(end) == "\x00" { // the known difference: etcd overlooks that this overlaps with a put
			end = nil
		}
		return &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: g.key(), RangeEnd: end, PrevKv: true}}}
	case n < 30 && depth < 2:
		return &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: g.txn(depth + 1)}}
	case n == 40:
		return &pb.RequestOp{}
	}
	return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: g.key(), RangeEnd: g.end()}}}
}

// A side is one of the two stores under comparison.
type side struct {
	conn    *grpc.ClientConn
	leases  map[int64]int64 // IDs by the numbers in the calls
	watches []pb.Watch_WatchClient
}

func (s *side) grant(ctx context.Context, number int64) {
	s.leases[number] = must(pb.NewLeaseClient(s.conn).LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 3600})).ID
}

func (s *side) watch(ctx context.Context, key, end string) {
	w := must(pb.NewWatchClient(s.conn).Watch(ctx))
	check(w.Send(&pb.WatchRequest{
		RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte(key), RangeEnd: []byte(end)}},
	}))
	must(w.Recv())
	s.watches = append(s.watches, w)
}

// events writes a sentinel for each watch and returns all events up to it.
func (s *side) events(ctx context.Context) (all []string) {
	for i, key := range []string{"\x01", "a", "/"} {
		must(s.call(ctx, &pb.PutRequest{Key: []byte(key), Value: []byte("last")}))
		for done := false; !done; {
			for _, e := range must(s.watches[i].Recv()).Events {
				all = append(all, fmt.Sprintf("%d: %v %q=%q", i, e.Type, e.Kv.Key, e.Kv.Value))
				done = done || string(e.Kv.Value) == "last"
			}
		}
	}
	return all
}

// call returns the response without the fields that may differ between two stores.
func (s *side) call(ctx context.Context, r proto.Message) (a proto.Message, err error) {
	r = proto.Clone(r)
	translate(r.ProtoReflect(), s.leases)
	kv, lease := pb.NewKVClient(s.conn), pb.NewLeaseClient(s.conn)
	switch r := r.(type) {
	case *pb.PutRequest:
		a, err = kv.Put(ctx, r)
	case *pb.RangeRequest:
		if r.Serializable {
			a, err = streamed(ctx, kv, r)
		} else {
			a, err = kv.Range(ctx, r)
		}
	case *pb.DeleteRangeRequest:
		a, err = kv.DeleteRange(ctx, r)
	case *pb.TxnRequest:
		a, err = kv.Txn(ctx, r)
	case *pb.LeaseRevokeRequest:
		a, err = lease.LeaseRevoke(ctx, r)
	case *pb.LeaseTimeToLiveRequest:
		ttl := must(lease.LeaseTimeToLive(ctx, r))
		ttl.TTL = min(ttl.TTL, 1)
		slices.SortFunc(ttl.Keys, slices.Compare)
		a = ttl
	case *pb.LeaseKeepAliveRequest:
		stream := must(lease.LeaseKeepAlive(ctx))
		defer stream.CloseSend()
		check(stream.Send(r))
		a, err = stream.Recv()
	case *pb.LeaseLeasesRequest:
		a, err = lease.LeaseLeases(ctx, r)
	}
	if err != nil {
		return nil, err
	}
	numbers := map[int64]int64{}
	for number, id := range s.leases {
		numbers[id] = number
	}
	translate(a.ProtoReflect(), numbers)
	if all, ok := a.(*pb.LeaseLeasesResponse); ok {
		slices.SortFunc(all.Leases, func(a, b *pb.LeaseStatus) int { return int(a.ID - b.ID) })
	}
	return a, nil
}

func streamed(ctx context.Context, kv pb.KVClient, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	merged, stream := &pb.RangeResponse{}, must(kv.RangeStream(ctx, r))
	for {
		part, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return merged, nil
		} else if err != nil {
			return nil, err
		}
		proto.Merge(merged, part.RangeResponse)
	}
}

// translate replaces the leases in a message, and removes headers and revisions.
func translate(m protoreflect.Message, leases map[int64]int64) {
	m.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		switch name := f.Name(); {
		case name == "header", name == "create_revision", name == "mod_revision":
			m.Clear(f)
		case name == "lease", name == "ID":
			m.Set(f, protoreflect.ValueOfInt64(leases[v.Int()]))
		case f.Message() != nil && f.IsList():
			for i := range v.List().Len() {
				translate(v.List().Get(i).Message(), leases)
			}
		case f.Message() != nil:
			translate(v.Message(), leases)
		}
		return true
	})
}
