package proxy

import (
	"context"
	"errors"
	"math/rand/v2"
	"net/netip"
	"sync"
	"time"

	"github.com/quorate/quorate/bootstrap/rpc"
	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/internal/osdep"
	"github.com/quorate/quorate/internal/wait"
)

// Slow responses make proxy nodes look for other members, which costs TLS handshakes, which slow responses further.
// To break that loop, each node limits its handshakes with one token bucket: a small burst, then one a second.
const (
	handshakeInterval = time.Second
	// queryBurst applies to optional queries.
	queryBurst = 3
	// connectBurst applies to connections that carry etcd requests. It is larger, so that queries never delay them.
	connectBurst = 7
	// probeBurst applies to connections for latency probes.
	probeBurst = 5
	// idleConnTTL is the minimum time for which the cluster RPC keeps an idle connection.
	idleConnTTL = 25 * time.Second
)

var errRateLimited = errors.New("skipped, to limit TLS handshakes")

// A handshakeLimiter is an rpcClient that rate-limits TLS handshakes.
type handshakeLimiter struct {
	next rpcClient

	mu           sync.Mutex
	refilledAt   time.Time // when the bucket is full again
	lastResponse map[netip.AddrPort]time.Time
}

func newHandshakeLimiter(next rpcClient) *handshakeLimiter {
	return &handshakeLimiter{next: next, lastResponse: map[netip.AddrPort]time.Time{}}
}

// delay returns how long a caller with that burst must wait for a token.
func (l *handshakeLimiter) delay(burst int) time.Duration {
	return max(0, time.Until(l.refilledAt)) - time.Duration(burst-1)*handshakeInterval
}

func (l *handshakeLimiter) takeToken() {
	l.refilledAt = time.Now().Add(max(0, time.Until(l.refilledAt)) + handshakeInterval)
}

type probeKey struct{}

// withProbe marks the connections dialed with ctx as latency probes.
func withProbe(ctx context.Context) context.Context { return context.WithValue(ctx, probeKey{}, true) }

// Etcd waits for a token. A connection that the member does not accept costs none.
func (l *handshakeLimiter) Etcd(ctx context.Context, at netip.AddrPort, accepted func()) (*rpc.EtcdConn, error) {
	burst := connectBurst
	if ctx.Value(probeKey{}) != nil {
		burst = probeBurst
	}
	for {
		l.mu.Lock()
		delay := l.delay(burst)
		l.mu.Unlock()
		if delay <= 0 {
			break
		}
		if !wait.Sleep(ctx, delay+rand.N(handshakeInterval/2)) {
			return nil, errRateLimited
		}
	}
	return l.next.Etcd(ctx, at, func() {
		if accepted != nil {
			accepted()
		}
		if ctx.Err() == nil { // otherwise no handshake follows
			l.mu.Lock()
			l.takeToken()
			l.mu.Unlock()
		}
	})
}

// Probe fails immediately if the query needs a handshake and no token is available.
func (l *handshakeLimiter) Probe(ctx context.Context, at netip.AddrPort, from rpc.Caller) (rules.PeerStatus, error) {
	return l.query(ctx, at, from, false)
}

// queryUnlimited takes a token if there is one, but never fails for lack of it. It is for the driver, which paces
// itself and would count a skipped query as an unreachable node.
func (l *handshakeLimiter) queryUnlimited(ctx context.Context, at netip.AddrPort, from rpc.Caller) (rules.PeerStatus, error) {
	return l.query(ctx, at, from, true)
}

func (l *handshakeLimiter) query(ctx context.Context, at netip.AddrPort, from rpc.Caller, unlimited bool) (rules.PeerStatus, error) {
	l.mu.Lock()
	needsHandshake := time.Since(l.lastResponse[at]) > idleConnTTL
	hasToken := needsHandshake && l.delay(queryBurst) <= 0
	if hasToken {
		l.takeToken()
	}
	l.mu.Unlock()
	if needsHandshake && !hasToken && !unlimited {
		return rules.PeerStatus{}, errRateLimited
	}
	st, err := l.next.Probe(ctx, at, from)

	l.mu.Lock()
	defer l.mu.Unlock()
	if hasToken && errors.Is(err, osdep.ECONNREFUSED) {
		l.refilledAt = l.refilledAt.Add(-handshakeInterval)
	}
	l.lastResponse[at] = time.Now()
	if err != nil {
		delete(l.lastResponse, at)
	}
	return st, err
}
