package app

import (
	"context"
	"errors"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
	"github.com/quorate/quorate/recipes"
)

// ProofTTL is long enough for a session to outlive the pause that deposes its
// raft leader, and a third of it is shorter than that pause: a proof is due when
// the process wakes.
const ProofTTL = 6 * time.Second

// proofs keeps two leases alive at the same pace: one as the recipes do, by a
// linearizable read and a keep-alive, and one by the keep-alive alone. It records
// which renewals were accepted as valid, and in which raft term they were answered.
type proofs struct{ *app }

func newProofs(a *app) use { return proofs{a} }

func (p proofs) afterFaults(context.Context) error { return nil }

func (p proofs) work(ctx context.Context) {
	var both sync.WaitGroup
	defer both.Wait()
	both.Go(func() { p.alone(ctx) })
	both.Go(func() { p.short(ctx) })
	for ctx.Err() == nil {
		if err := p.session(ctx); err != nil && ctx.Err() == nil {
			p.rec.Note(history.Op{Kind: judge.Proof, Result: history.Wrong, Error: err.Error()})
			sleep(ctx, 100*time.Millisecond)
		}
	}
}

// session holds a lock until it is lost, through a client that lets itself be
// watched.
func (p proofs) session(ctx context.Context) error {
	s := &seam{app: p.app}
	c, err := recipes.New(s.client(p.node.Etcd()), recipes.Options{TTL: ProofTTL})
	if err != nil {
		return err
	}
	defer func() {
		ctx, cancel := context.WithTimeout(context.Background(), ProofTTL)
		defer cancel()
		c.Close(ctx)
	}()
	h, err := c.Mutex("proof/" + p.Process()).Lock(ctx)
	if err != nil {
		return err
	}
	s.watch(h)
	select {
	case <-h.Lost():
	case <-ctx.Done():
	}
	return nil
}

// alone renews the lease as users of clientv3 do: it trusts each answer of the server.
func (p proofs) alone(ctx context.Context) {
	c := p.node.Etcd()
	for ctx.Err() == nil {
		l, err := c.Grant(ctx, int64(ProofTTL/time.Second))
		if err != nil {
			sleep(ctx, 100*time.Millisecond)
			continue
		}
		for ctx.Err() == nil {
			sent := history.Now()
			try, cancel := context.WithTimeout(ctx, time.Second)
			r, err := c.KeepAliveOnce(try, l.ID)
			cancel()
			if errors.Is(err, rpctypes.ErrLeaseNotFound) {
				break
			}
			if err != nil {
				sleep(ctx, 20*time.Millisecond)
				continue
			}
			p.rec.Note(history.Op{Kind: judge.Proof, Item: judge.Alone, Call: sent, N: int64(r.RaftTerm), Result: history.OK})
			sleep(ctx, ProofTTL/3-time.Duration(history.Now()-sent))
		}
	}
}

// short keeps a short lease alive. A leader that was stopped for long considers it expired when it
// wakes. short records if the lease is gone although it was renewed in time.
func (p proofs) short(ctx context.Context) {
	const ttl = 2 * time.Second // the shortest there is
	c := p.node.Etcd()
	for ctx.Err() == nil {
		l, err := c.Grant(ctx, int64(ttl/time.Second))
		renewed := history.Now()
		for ctx.Err() == nil && err == nil {
			sleep(ctx, ttl/10)
			sent := history.Now()
			try, cancel := context.WithTimeout(ctx, ttl/4)
			_, err = c.KeepAliveOnce(try, l.ID)
			cancel()
			switch {
			case err == nil:
				renewed = sent
			case errors.Is(err, rpctypes.ErrLeaseNotFound) && sent-renewed < int64(ttl):
				p.rec.Note(history.Op{Kind: judge.Proof, Item: judge.Robbed, Call: sent, Result: history.No})
			case !errors.Is(err, rpctypes.ErrLeaseNotFound):
				err = nil // nobody answers: on with it
			}
		}
	}
}

// A seam stands between the recipes and etcd and sees their proofs. They come one
// after another: a read, a keep-alive, and then a later deadline, or none.
type seam struct {
	*app

	mu    sync.Mutex
	held  *recipes.Held
	until time.Time // its deadline when the latest proof was sent
	proof history.Op
}

func (s *seam) client(c *clientv3.Client) *clientv3.Client {
	w := clientv3.NewCtxClient(c.Ctx())
	w.KV, w.Lease, w.Watcher = seamKV{c.KV, s}, seamLease{c.Lease, s}, c.Watcher
	return w
}

func (s *seam) watch(h *recipes.Held) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.held, s.until, s.proof = h, h.Deadline(), history.Op{}
}

// next records the latest proof if it was accepted, and begins another.
func (s *seam) next() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.held == nil {
		return
	}
	until := s.held.Deadline()
	if s.proof.N != 0 && until.After(s.until) {
		s.rec.Note(s.proof)
	}
	s.until, s.proof = until, history.Op{Kind: judge.Proof, Item: judge.WithRead, Call: history.Now(), Result: history.OK}
}

func (s *seam) answered(term uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.proof.N = int64(term)
}

type seamKV struct {
	clientv3.KV
	s *seam
}

func (k seamKV) Get(ctx context.Context, key string, opts ...clientv3.OpOption) (*clientv3.GetResponse, error) {
	if strings.HasSuffix(key, "/sys/proof") {
		k.s.next()
	}
	return k.KV.Get(ctx, key, opts...)
}

type seamLease struct {
	clientv3.Lease
	s *seam
}

func (l seamLease) KeepAliveOnce(ctx context.Context, id clientv3.LeaseID) (*clientv3.LeaseKeepAliveResponse, error) {
	r, err := l.Lease.KeepAliveOnce(ctx, id)
	if err == nil {
		l.s.answered(r.RaftTerm)
	}
	return r, err
}
