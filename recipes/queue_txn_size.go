package recipes

import (
	"errors"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quorate/quorate/recipes/internal/session"
)

const (
	// largeTxnOps is below what a member accepts, since each transaction delays all other writes while it is applied.
	largeTxnOps = 512

	smallTxnPeriod = time.Minute // after a rejection; the next server may be another one, or upgraded
)

// A txnSizer decides whether takes and settlements may exceed etcd's default limit on operations. Embedded members
// accept that. Applications and a plain etcd reject it, without any effect. A nil txnSizer never allows
// it.
type txnSizer struct {
	engine     *session.Engine
	smallUntil atomic.Int64 // a session.Instant
}

// extraOps returns by how many operations a transaction may exceed maxTxnOps now.
func (s *txnSizer) extraOps() int {
	if s == nil {
		return 0
	}
	if until := session.Instant(s.smallUntil.Load()); until != 0 && s.engine.Clock.Now() < until {
		return 0
	}
	return largeTxnOps - maxTxnOps
}

// recordError falls back to small transactions if err says that one had too many operations.
func (s *txnSizer) recordError(err error) {
	if s != nil && errors.Is(err, rpctypes.ErrTooManyOps) {
		s.smallUntil.Store(int64(s.engine.Clock.Now()) + int64(smallTxnPeriod))
	}
}
