package page

import (
	"context"
	"net/url"
	"slices"
	"strings"
	"sync"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/node/internal/mask"
	"github.com/quorate/quorate/recipes"
)

// A localClient makes serializable reads of the local member. So the page also shows who held what when the quorum was
// lost, which is when operators need it. It outlasts a request, since its next listing of the topics is much cheaper.
type localClient struct {
	mu     sync.Mutex
	etcd   *clientv3.Client
	client *recipes.Client // it only reads, and so has no goroutine to stop; a call that opens a cache would panic
}

// of returns the client for a member; nil if etcd is nil.
func (l *localClient) of(etcd *clientv3.Client) *recipes.Client {
	if etcd == nil {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if etcd != l.etcd {
		local := clientv3.NewCtxClient(context.Background())
		local.KV = serializableKV{etcd}
		l.etcd = etcd
		l.client, _ = recipes.New(local) // the default options are valid
	}
	return l.client
}

// A source has the lists that several sections of one page need, and reads each only once.
type source struct {
	*recipes.Client
	hide        mask.Mask
	locks       func() ([]recipes.LockInfo, error)
	queues      func() ([]recipes.QueueInfo, error)
	services    func() ([]recipes.ServiceInfo, error)
	assignments func() map[string][]recipes.Assignment // by service
}

func newSource(ctx context.Context, c *recipes.Client) *source {
	s := &source{Client: c}
	s.locks = sync.OnceValues(func() ([]recipes.LockInfo, error) { return c.Locks(ctx) })
	s.queues = sync.OnceValues(func() ([]recipes.QueueInfo, error) { return c.Queues(ctx) })
	s.services = sync.OnceValues(func() ([]recipes.ServiceInfo, error) { return c.Services(ctx) })
	s.assignments = sync.OnceValue(func() map[string][]recipes.Assignment { return s.readAssignments(ctx) })
	return s
}

// readAssignments reads only the services whose name begins the name of a lock. If a read fails, the keys stay among
// the locks.
func (s *source) readAssignments(ctx context.Context) map[string][]recipes.Assignment {
	locks, _ := s.locks()
	prefixes := map[string]bool{}
	for _, l := range locks {
		if prefix, _, ok := strings.Cut(l.Name, "/"); ok {
			prefixes[prefix] = true
		}
	}
	services, _ := s.services()
	all := map[string][]recipes.Assignment{}
	for _, v := range services {
		if prefixes[url.PathEscape(v.Name)] {
			all[v.Name], _ = s.Service(v.Name).Assignments(ctx)
		}
	}
	return all
}

// unassignedLocks returns the locks that are not listed under a service.
func (s *source) unassignedLocks() ([]recipes.LockInfo, error) {
	assigned := map[string]bool{}
	for service, all := range s.assignments() {
		for _, a := range all {
			assigned[url.PathEscape(service)+"/"+a.Key] = true
		}
	}
	locks, err := s.locks()
	return slices.DeleteFunc(slices.Clone(locks), func(l recipes.LockInfo) bool { return assigned[l.Name] }), err
}

// serializableKV makes all reads serializable.
type serializableKV struct{ clientv3.KV }

func (k serializableKV) Get(ctx context.Context, key string, opts ...clientv3.OpOption) (*clientv3.GetResponse, error) {
	return k.KV.Get(ctx, key, append(opts, clientv3.WithSerializable())...)
}

func (k serializableKV) GetStream(ctx context.Context, key string, opts ...clientv3.OpOption) (clientv3.GetStreamChan, error) {
	return k.KV.GetStream(ctx, key, append(opts, clientv3.WithSerializable())...)
}

func (k serializableKV) Txn(ctx context.Context) clientv3.Txn { return serializableTxn{k.KV.Txn(ctx)} }

// serializableTxn makes the reads of a transaction serializable.
type serializableTxn struct{ clientv3.Txn }

func (t serializableTxn) Then(ops ...clientv3.Op) clientv3.Txn {
	local := make([]clientv3.Op, len(ops))
	for i, op := range ops {
		clientv3.WithSerializable()(&op)
		local[i] = op
	}
	return t.Txn.Then(local...)
}
