package served

import (
	"context"
	"errors"
	"math/rand/v2"
	"net/netip"
	"sync"
	"syscall"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/internal/wait"
)

// Late answers make proxy nodes search for other members. Each search costs a handshake, and handshakes make answers
// late. So a node has one budget for the handshakes that it causes: a few at once, then one a second. Whatever happens,
// a thousand proxy nodes then cost the members a bounded amount.
const (
	handshakeInterval = time.Second
	// queryBurst is the budget for questions that a node can do without.
	queryBurst = 3
	// connectBurst is the budget for the connections that carry calls. It is larger, so that questions
	// never delay a call.
	connectBurst = 7
	// probeBurst is the budget for test reads on other members. It lies in between.
	probeBurst = 5
	// idleConnTTL is how long the cluster RPC surely keeps a connection after a response.
	idleConnTTL = 25 * time.Second
)

var errRateLimited = errors.New("skipped, to limit TLS handshakes")

// A handshakeLimiter is a rpcClient that limits handshakes.
type handshakeLimiter struct {
	next rpcClient

	mu           sync.Mutex
	refilledAt   time.Time                    // when all handshakes so far are paid for
	lastResponse map[netip.AddrPort]time.Time // when each address last answered
}

func newHandshakeLimiter(next rpcClient) *handshakeLimiter {
	return &handshakeLimiter{next: next, lastResponse: map[netip.AddrPort]time.Time{}}
}

// delay returns how long it takes until a budget of that size has room for a handshake.
func (l *handshakeLimiter) delay(burst int) time.Duration {
	return max(0, time.Until(l.refilledAt)) - time.Duration(burst-1)*handshakeInterval
}

func (l *handshakeLimiter) takeToken() {
	l.refilledAt = time.Now().Add(max(0, time.Until(l.refilledAt)) + handshakeInterval)
}

type probeKey struct{}

// withProbe marks the connections of ctx as ones for a test read.
func withProbe(ctx context.Context) context.Context { return context.WithValue(ctx, probeKey{}, true) }

// Etcd waits for the budget. A member that does not accept the connection costs nothing.
func (l *handshakeLimiter) Etcd(ctx context.Context, at netip.AddrPort, accepted func()) (*bootstrap.EtcdConn, error) {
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

// Ask fails at once if the question needs a handshake, and the budget is spent.
func (l *handshakeLimiter) Ask(ctx context.Context, at netip.AddrPort, from bootstrap.Caller) (bootstrap.Answer, error) {
	return l.query(ctx, at, from, false)
}

// queryUnlimited is Ask for the driver. Its rounds have a pace of their own, and a question that is left out
// would count as an unreachable node. So it only takes from the budget.
func (l *handshakeLimiter) queryUnlimited(ctx context.Context, at netip.AddrPort, from bootstrap.Caller) (bootstrap.Answer, error) {
	return l.query(ctx, at, from, true)
}

func (l *handshakeLimiter) query(ctx context.Context, at netip.AddrPort, from bootstrap.Caller, unlimited bool) (bootstrap.Answer, error) {
	l.mu.Lock()
	needsHandshake := time.Since(l.lastResponse[at]) > idleConnTTL
	hasToken := needsHandshake && l.delay(queryBurst) <= 0
	if hasToken {
		l.takeToken()
	}
	l.mu.Unlock()
	if needsHandshake && !hasToken && !unlimited {
		return bootstrap.Answer{}, errRateLimited
	}
	a, err := l.next.Ask(ctx, at, from)

	l.mu.Lock()
	defer l.mu.Unlock()
	if hasToken && errors.Is(err, syscall.ECONNREFUSED) {
		l.refilledAt = l.refilledAt.Add(-handshakeInterval)
	}
	l.lastResponse[at] = time.Now()
	if err != nil {
		delete(l.lastResponse, at)
	}
	return a, err
}
