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

// Late answers make served nodes search for other members. Each search costs a handshake, and handshakes make answers
// late. So a node has one budget for the handshakes that it causes: a few at once, then one a second. Whatever happens,
// a thousand served nodes then cost the members a bounded amount.
const (
	handshakeEvery = time.Second
	// handshakesAtOnce is the budget for questions that a node can do without.
	handshakesAtOnce = 3
	// handshakesNeeded is the budget for the connections that carry calls. It is larger, so that questions
	// never delay a call.
	handshakesNeeded = 7
	// handshakesToCompare is the budget for test reads on other members. It lies in between.
	handshakesToCompare = 5
	// warmFor is how long the cluster RPC surely keeps a connection after an answer.
	warmFor = 25 * time.Second
)

var errSpared = errors.New("skipped, to limit TLS handshakes")

// A budget is a memberAsker that limits handshakes.
type budget struct {
	to memberAsker

	mu   sync.Mutex
	paid time.Time                    // when all handshakes so far are paid for
	warm map[netip.AddrPort]time.Time // when each address last answered
}

func newBudget(to memberAsker) *budget { return &budget{to: to, warm: map[netip.AddrPort]time.Time{}} }

// due returns how long it takes until a budget of that size has room for a handshake.
func (b *budget) due(size int) time.Duration {
	return max(0, time.Until(b.paid)) - time.Duration(size-1)*handshakeEvery
}

func (b *budget) spend() { b.paid = time.Now().Add(max(0, time.Until(b.paid)) + handshakeEvery) }

type comparing struct{}

// toCompare marks the connections of ctx as ones for a test read.
func toCompare(ctx context.Context) context.Context { return context.WithValue(ctx, comparing{}, true) }

// Etcd waits for the budget. A member that does not accept the connection costs nothing.
func (b *budget) Etcd(ctx context.Context, at netip.AddrPort, accepted func()) (*bootstrap.EtcdConn, error) {
	size := handshakesNeeded
	if ctx.Value(comparing{}) != nil {
		size = handshakesToCompare
	}
	for {
		b.mu.Lock()
		due := b.due(size)
		b.mu.Unlock()
		if due <= 0 {
			break
		}
		if !wait.Sleep(ctx, due+rand.N(handshakeEvery/2)) {
			return nil, errSpared
		}
	}
	return b.to.Etcd(ctx, at, func() {
		if accepted != nil {
			accepted()
		}
		if ctx.Err() == nil { // otherwise no handshake follows
			b.mu.Lock()
			b.spend()
			b.mu.Unlock()
		}
	})
}

// Ask fails at once if the question needs a handshake, and the budget is spent.
func (b *budget) Ask(ctx context.Context, at netip.AddrPort, from bootstrap.Caller) (bootstrap.Answer, error) {
	return b.ask(ctx, at, from, false)
}

// askAlways is Ask for the driver. Its rounds have a pace of their own, and a question that is left out
// would count as a silent node. So it only takes from the budget.
func (b *budget) askAlways(ctx context.Context, at netip.AddrPort, from bootstrap.Caller) (bootstrap.Answer, error) {
	return b.ask(ctx, at, from, true)
}

func (b *budget) ask(ctx context.Context, at netip.AddrPort, from bootstrap.Caller, always bool) (bootstrap.Answer, error) {
	b.mu.Lock()
	cold := time.Since(b.warm[at]) > warmFor
	pays := cold && b.due(handshakesAtOnce) <= 0
	if pays {
		b.spend()
	}
	b.mu.Unlock()
	if cold && !pays && !always {
		return bootstrap.Answer{}, errSpared
	}
	a, err := b.to.Ask(ctx, at, from)

	b.mu.Lock()
	defer b.mu.Unlock()
	if pays && errors.Is(err, syscall.ECONNREFUSED) {
		b.paid = b.paid.Add(-handshakeEvery)
	}
	b.warm[at] = time.Now()
	if err != nil {
		delete(b.warm, at)
	}
	return a, err
}
